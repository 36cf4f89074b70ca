package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"
)

// CiliumEnv names a directory with Cilium, which the user supplies. It has:
//   - cilium-agent, cilium-operator-generic, cilium-cni, cilium-dbg, cilium-health-responder and clang
//   - the scripts of Cilium's image: init-container.sh, install-plugin.sh and cni-uninstall.sh
//   - the directories bpf, with the sources of the data path, and chart, the Helm chart
const CiliumEnv = "CILIUM_BIN"

// Helm values for Cilium's modes other than its defaults.
const (
	CiliumHostRouting = "kubeProxyReplacement=true,bpf.masquerade=true"
	CiliumNative      = CiliumHostRouting + ",routingMode=native,autoDirectNodeRoutes=true,ipv4NativeRoutingCIDR=10.0.0.0/8," +
		"ipv6.enabled=true,ipv6NativeRoutingCIDR=fd00::/104"
)

// CiliumWithGateway is Cilium with eBPF host routing and its own egress gateway.
func CiliumWithGateway() *CNI {
	return Cilium("Cilium eBPF", CiliumHostRouting+",egressGateway.enabled=true")
}

// Cilium is Cilium from its own chart, with further Helm values, and without Envoy and Hubble. It replaces kube-proxy if the
// values say so.
func Cilium(name, values string) *CNI {
	dir := os.Getenv(CiliumEnv)
	return &CNI{
		Name:        name,
		SuppliedBy:  CiliumEnv,
		NoKubeProxy: strings.Contains(values, "kubeProxyReplacement=true"),
		DualStack:   strings.Contains(values, "ipv6.enabled=true"),
		EndsAtPod:   !strings.Contains(values, CiliumHostRouting),
		Image:       ciliumImage,
		Install:     func(ctx context.Context, c *Cluster) error { return installCilium(ctx, c, dir, values) },
	}
}

func installCilium(ctx context.Context, c *Cluster, dir, values string) error {
	manifest, err := c.API.Helm(ctx, "template", "cilium", filepath.Join(dir, "chart"), "--namespace", "kube-system",
		"--set", "hubble.enabled=false,operator.replicas=1,image.override="+ciliumReference+",operator.image.override="+ciliumReference,
		"--set", fmt.Sprintf("k8sServiceHost=%s,k8sServicePort=%d", c.API.place.address, c.API.place.port), "--set", values,
		// These init containers would mount the machine's root cgroup, and write to its /etc.
		"--set", "cgroup.autoMount.enabled=false,cgroup.hostRoot=/cgroup2,sysctlfix.enabled=false")
	if err != nil {
		return err
	}
	var objects []string
	for text := range strings.SplitSeq(manifest, "\n---\n") {
		var object unstructured.Unstructured
		if err := yaml.Unmarshal([]byte(text), &object.Object); err != nil {
			return fmt.Errorf("read Cilium's manifest: %w", err)
		}
		if object.Object == nil || (object.GetKind() == "DaemonSet" && object.GetName() == "cilium-envoy") {
			continue
		}
		if err := confine(&object, dir); err != nil {
			return fmt.Errorf("confine Cilium's %s %s: %w", object.GetKind(), object.GetName(), err)
		}
		confined, err := yaml.Marshal(object.Object)
		if err != nil {
			return err
		}
		objects = append(objects, string(confined))
	}
	_, err = c.API.Kubectl(ctx, strings.Join(objects, "---\n"), "apply", "--server-side", "-f", "-")
	return err
}

// confine keeps an object of Cilium's chart from changing what the nodes share with the machine: the root cgroup, the global
// sysctls and the kernel's modules. It also gives the pods their programs.
func confine(object *unstructured.Unstructured, dir string) error {
	if object.GetKind() == "ConfigMap" && object.GetName() == "cilium-config" {
		data, _, err := unstructured.NestedStringMap(object.Object, "data")
		if data["procfs"] != "/host/proc" || data["cgroup-root"] != "/cgroup2" {
			return errors.Join(err, errors.New("procfs or cgroup-root is not where the pod's volumes are"))
		}
	}
	template, isWorkload, err := unstructured.NestedMap(object.Object, "spec", "template", "spec")
	if !isWorkload {
		return err
	}
	var pod corev1.PodSpec
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(template, &pod); err != nil {
		return err
	}
	if err := confinePod(&pod, dir); err != nil {
		return err
	}
	if template, err = runtime.DefaultUnstructuredConverter.ToUnstructured(&pod); err != nil {
		return err
	}
	return unstructured.SetNestedMap(object.Object, template, "spec", "template", "spec")
}

func confinePod(pod *corev1.PodSpec, dir string) error {
	hostPath := func(path string) corev1.VolumeSource {
		return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}
	}
	if pod.SecurityContext != nil {
		pod.SecurityContext.AppArmorProfile = nil // the nodes' containerd has no AppArmor
	}
	for i, v := range pod.Volumes {
		switch v.Name {
		case "host-proc-sys-kernel", "lib-modules":
			pod.Volumes[i].VolumeSource = corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}
		case "cilium-cgroup":
			pod.Volumes[i].VolumeSource = hostPath(nodeCgroupV2())
		}
	}
	pod.Volumes = append(pod.Volumes,
		corev1.Volume{Name: "usr", VolumeSource: hostPath("/usr")}, corev1.Volume{Name: "programs", VolumeSource: hostPath(dir)})
	for _, containers := range [][]corev1.Container{pod.InitContainers, pod.Containers} {
		for i := range containers {
			c := &containers[i]
			c.VolumeMounts = slices.DeleteFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == "lib-modules" })
			c.VolumeMounts = append(c.VolumeMounts,
				corev1.VolumeMount{Name: "usr", MountPath: "/usr", ReadOnly: true},
				corev1.VolumeMount{Name: "programs", MountPath: "/cilium", ReadOnly: true})
			security := c.SecurityContext
			if security != nil && security.Capabilities != nil {
				security.Capabilities.Add = slices.DeleteFunc(security.Capabilities.Add, func(name corev1.Capability) bool {
					return name == "SYS_MODULE" || name == "SYS_RESOURCE"
				})
			}
			if c.Name != "cilium-agent" {
				continue
			}
			if security != nil && security.Privileged != nil && *security.Privileged {
				return errors.New("a privileged agent could write the machine's sysctls")
			}
			// The agent writes these two sysctls, which are plain files here. Only a reboot would undo the first.
			c.Command = []string{"bash", "-ec", notRootCgroup("/cgroup2") + `
[ "$(stat -fc %T /host/proc/sys/kernel)" != proc ]
echo 0 | tee /host/proc/sys/kernel/{unprivileged_bpf_disabled,timer_migration}
cp -r /cilium/bpf /var/lib/cilium # the agent writes headers there
exec cilium-agent "$@"`, "--"}
		}
	}
	return nil
}
