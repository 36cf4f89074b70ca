package bigapi

import (
	"fmt"
	"net/netip"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// PodsPerNode is the ratio of Kubernetes' limits: 150,000 pods on 5,000 nodes.
	PodsPerNode = 30
	// Routes lead to 0.0.0.0/0. Each selects one namespace.
	Routes = 200
	// selectedOneIn namespaces has a route.
	selectedOneIn = 10
	namespaces    = Routes * selectedOneIn
	// labNodes have the names and addresses of a lab's nodes.
	labNodes = 9
	// managedFields is the usual size of that field in a Pod or a Node, in bytes.
	managedFields = 2500
)

// Namespace returns the name of the namespace with a number. A route selects the pods of namespace 0, and not those of 1.
func Namespace(i int) string { return "ns" + strconv.Itoa(i) }

func meta(name string, managed int) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Name: name, UID: types.UID(fmt.Sprintf("%036s", name)), ResourceVersion: "1",
		ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "kubelet", FieldsV1: metav1.NewFieldsV1(string(make([]byte, managed)))}},
	}
}

func namespace(i int) *corev1.Namespace {
	n := &corev1.Namespace{ObjectMeta: meta(Namespace(i), 0)}
	n.Labels = map[string]string{corev1.LabelMetadataName: n.Name}
	return n
}

func nodeName(i int) string { return "n" + strconv.Itoa(i+1) }

func podAddr(node, last int) netip.Addr {
	if node < labNodes {
		return netip.AddrFrom4([4]byte{10, 244, byte(node + 1), byte(last)})
	}
	return netip.AddrFrom4([4]byte{10, byte(64 + node>>8), byte(node), byte(last)})
}

// NodeCIDR has the nodes that are not a lab's. Their addresses have gaps, as from DHCP.
const NodeCIDR = "172.16.0.0/16"

func node(i int) *corev1.Node {
	addr := fmt.Sprintf("172.16.%d.%d", i*7/256, i*7%256)
	if i < labNodes {
		addr = fmt.Sprintf("192.0.2.%d", i+1)
	}
	n := &corev1.Node{ObjectMeta: meta(nodeName(i), managedFields)}
	n.Spec.PodCIDRs = []string{podAddr(i, 0).String() + "/24"}
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: addr}}
	for k := range 25 {
		n.Status.Images = append(n.Status.Images, corev1.ContainerImage{Names: []string{fmt.Sprintf("example.com/team/app@sha256:%064d", k), "example.com/team/app:v1.2.3"}})
	}
	return n
}

// Pod returns a pod that has no address yet.
func Pod(namespace, name, node string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: meta(name, managedFields)}
	p.Namespace = namespace
	p.Spec.NodeName = node
	p.Spec.Containers = []corev1.Container{{Name: "app", Image: "example.com/team/app:v1.2.3", Env: make([]corev1.EnvVar, 10)}}
	return p
}

// A slot is the place of a pod and of its replacements, which have other names and addresses.
type slot int

func (s slot) node() int { return int(s) / PodsPerNode }

func (s slot) namespace() int { return int(s) % namespaces }

func (s slot) selected() bool { return s.namespace()%selectedOneIn == 0 }

// pod returns a pod of a Deployment with up to 15 replicas.
func (s slot) pod(generation int, running bool) *corev1.Pod {
	app := fmt.Sprintf("app-%d-%d", s.namespace(), s/namespaces/15)
	p := Pod(Namespace(s.namespace()), fmt.Sprintf("%s-6d4cf56db6-%dx%d", app, s, generation), nodeName(s.node()))
	p.Labels = map[string]string{"app.kubernetes.io/name": app, "app.kubernetes.io/instance": "prod", "pod-template-hash": "6d4cf56db6"}
	if running {
		p.Status.Phase = corev1.PodRunning
		p.Status.PodIP = podAddr(s.node(), 100+int(s)%PodsPerNode+generation%5*PodsPerNode).String()
	}
	return p
}

const sharedRoute = "shared"

func sharedSpec(count int) map[string]any {
	var destinations []any
	for i := range count {
		destinations = append(destinations, map[string]string{"cidr": fmt.Sprintf("198.18.%d.%d/32", 2*i>>8, 2*i&255)})
	}
	selected := metav1.LabelSelectorRequirement{Key: corev1.LabelMetadataName, Operator: metav1.LabelSelectorOpIn}
	for i := range Routes {
		selected.Values = append(selected.Values, Namespace(i*selectedOneIn))
	}
	return map[string]any{
		"vip": "192.0.2.10", "podSelector": struct{}{}, "destinations": destinations,
		"namespaceSelector": metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{selected}},
	}
}

func route(name string, metadata, status any) map[string]any {
	return map[string]any{
		"apiVersion": "sallyport.dev/v1alpha1", "kind": "EgressRoute", "metadata": metadata, "status": status,
		"spec": map[string]any{
			"vip": "192.0.2.10", "podSelector": struct{}{}, "destinations": []any{map[string]string{"cidr": "0.0.0.0/0"}},
			"namespaceSelector": metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: name}},
		},
	}
}
