package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/e2e/await"
)

// TestMain is the plugin itself where a test has started it as one.
func TestMain(m *testing.M) {
	if os.Getenv("CNI_COMMAND") != "" {
		main()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// ask speaks to the plugin as a container runtime does.
func ask(t *testing.T, command, conf string) (answer map[string]any, ok bool) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "CNI_COMMAND="+command, "CNI_CONTAINERID=c1", "CNI_NETNS=/run/netns/none", "CNI_IFNAME=eth0", "CNI_PATH=/opt/cni/bin",
		"CNI_ARGS=IgnoreUnknown=1;K8S_POD_NAMESPACE=kube-system;K8S_POD_NAME=dns;K8S_POD_INFRA_CONTAINER_ID=c1;K8S_POD_UID=u1")
	cmd.Stdin = strings.NewReader(conf)
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	err := cmd.Run()
	if err != nil && cmd.ProcessState == nil { // it was not even started
		t.Fatal(err)
	}
	if out.Len() > 0 {
		if err := json.Unmarshal(out.Bytes(), &answer); err != nil {
			t.Fatalf("%s: %v: %s%s", command, err, out.String(), said.String())
		}
	}
	return answer, err == nil
}

// made is what the plugins before have made, in a version.
func made(version string) string {
	return fmt.Sprintf(`{"cniVersion": %q, "interfaces": [{"name": "eth0", "mac": "02:00:00:00:00:01", "sandbox": "/run/netns/none"}],
  "ips": [{"version": "4", "interface": 0, "address": "10.244.1.7/24", "gateway": "10.244.1.1"}], "routes": [{"dst": "0.0.0.0/0"}], "dns": {"nameservers": ["10.96.0.10"]}}`, version)
}

func conf(version, mark, wait, more string) string {
	return fmt.Sprintf(`{"cniVersion": %q, "name": "cluster", "type": "sallyport-cni", "mark": %q, "wait": %q%s}`, version, mark, wait, more)
}

// marked is a file of this boot, as the agent writes it.
func marked(t *testing.T) string {
	t.Helper()
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		t.Fatal(err)
	}
	mark := filepath.Join(t.TempDir(), "steering")
	if err := os.WriteFile(mark, boot, 0o644); err != nil {
		t.Fatal(err)
	}
	return mark
}

func TestAPodIsLetInUnchangedOnceTheMarkIsThere(t *testing.T) {
	mark := marked(t)
	for _, version := range []string{"0.3.1", "0.4.0", "1.0.0", "1.1.0"} {
		got, ok := ask(t, "ADD", conf(version, mark, "0s", `, "prevResult": `+made(version)))
		var want map[string]any
		if err := json.Unmarshal([]byte(made(version)), &want); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(version, "1.") { // there an address says itself of which family it is
			delete(want["ips"].([]any)[0].(map[string]any), "version")
		}
		if !ok || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %t, %v, want %v", version, ok, got, want)
		}
	}
}

func TestAPodIsPutOffWithoutTheMark(t *testing.T) {
	there := marked(t)
	old := filepath.Join(t.TempDir(), "steering")
	if err := os.WriteFile(old, []byte("5b1e0f9e-0000-4000-8000-000000000000\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, mark := range []string{there + "-not", old} {
		got, ok := ask(t, "ADD", conf("1.0.0", mark, "150ms", `, "node": "n1", "file": "/net.d/00-00-sallyport.conflist", "prevResult": `+made("1.0.0")))
		message := fmt.Sprint(got["msg"])
		if ok || got["code"] != 11.0 || !strings.Contains(message, "component=agent --field-selector spec.nodeName=n1`") ||
			!strings.Contains(message, "kubectl -n kube-system debug node/n1 --profile=sysadmin --image=busybox -- rm /host/net.d/00-00-sallyport.conflist`") {
			t.Errorf("%s: %t, %v", mark, ok, got)
		}
	}
}

// After a boot without an agent a pod that no route of the saved view concerns is let in.
func TestAPodThatNothingSteersIsLetInLater(t *testing.T) {
	for routes, want := range map[string]bool{
		"kube-system": false, "shop": true,
	} {
		view := cluster.Snapshot{
			Routes: []cluster.Route{{Name: "r", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, NamespaceSelector: cluster.Selector{MatchLabels: map[string]string{"name": routes}},
				Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}}},
			Namespaces: []cluster.Namespace{{Name: "kube-system", Labels: map[string]string{"name": "kube-system"}}},
		}
		file := filepath.Join(t.TempDir(), "agent-view.json")
		if err := savedview.Save(file, view); err != nil {
			t.Fatal(err)
		}
		got, ok := ask(t, "ADD", conf("1.0.0", "/none/steering", "0s", fmt.Sprintf(`, "patience": "0s", "view": %q, "prevResult": %s`, file, made("1.0.0"))))
		if ok != want {
			t.Errorf("with a route for %s: let in is %t, %v", routes, ok, got)
		}
	}
}

func TestAPodWithAnotherPodsAddressIsPutOff(t *testing.T) {
	mark := marked(t)
	g := cni.New(cni.Config{ConfDir: t.TempDir(), BinDir: t.TempDir(), RunDir: filepath.Dir(mark)}, slog.Default())
	for uid, want := range map[string]bool{"u1": true, "earlier": false} {
		g.Publish(cni.Rules{IPv4: true, Pods: []cni.KnownPod{{UID: uid, Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.7")}}}})
		if got, ok := ask(t, "ADD", conf("1.0.0", mark, "0s", `, "prevResult": `+made("1.0.0"))); ok != want || !ok && got["code"] != 11.0 {
			t.Errorf("the rules have the address of %s: let in is %t, %v", uid, ok, got)
		}
	}
}

// A node that waits for its agent is Ready, and pods can always end.
func TestEverythingElsePasses(t *testing.T) {
	for _, command := range []string{"DEL", "CHECK", "GC", "STATUS"} {
		if got, ok := ask(t, command, conf("1.1.0", "/none/steering", "0s", `, "prevResult": `+made("1.1.0"))); !ok || got != nil {
			t.Errorf("%s: %t, %v", command, ok, got)
		}
	}
	if got, ok := ask(t, "DEL", conf("0.3.1", "/none/steering", "0s", "")); !ok || got != nil {
		t.Errorf("DEL without a result: %t, %v", ok, got)
	}
	if got, ok := ask(t, "VERSION", ""); !ok || !strings.Contains(fmt.Sprint(got["supportedVersions"]), "0.3.1 0.4.0 1.0.0 1.1.0") {
		t.Errorf("VERSION: %t, %v", ok, got)
	}
}

func TestConfigurationsThatCannotWorkAreNamed(t *testing.T) {
	mark := marked(t)
	for want, c := range map[string]string{
		"put it last":               conf("1.0.0", mark, "0s", ""),
		"no mark":                   conf("1.0.0", "", "0s", `, "prevResult": `+made("1.0.0")),
		"no wait":                   conf("1.0.0", mark, "soon", `, "prevResult": `+made("1.0.0")),
		"read the previous plugins": conf("1.0.0", mark, "0s", `, "prevResult": {"cniVersion": "1.0.0", "ips": 1}`),
		"read the configuration":    conf("1.0.0", mark, "0s", `, "source": 1`),
	} {
		got, ok := ask(t, "ADD", c)
		if ok || !strings.Contains(fmt.Sprint(got["msg"]), want) || !strings.HasPrefix(fmt.Sprint(got["msg"]), "sallyport: ") {
			t.Errorf("%s: %t, %v", want, ok, got)
		}
	}
}

func TestTheAgentIsToldThePodsAddresses(t *testing.T) {
	for _, agent := range []string{"answers", "hangs"} {
		mark, told := marked(t), make(chan cluster.Arrival, 1)
		ctx, stop := context.WithCancel(t.Context())
		g, ended := cni.New(cni.Config{ConfDir: t.TempDir(), BinDir: t.TempDir(), RunDir: filepath.Dir(mark), Node: "n1"}, slog.Default()), make(chan error)
		go func() {
			ended <- g.Listen(ctx, func(ctx context.Context, a cluster.Arrival, ready func()) {
				if told <- a; agent == "answers" {
					ready()
				}
				<-ctx.Done()
			})
		}()
		for len(told) == 0 { // the agent may not listen yet
			if answer, ok := ask(t, "ADD", conf("1.0.0", mark, "1s", `, "prevResult": `+made("1.0.0"))); !ok {
				t.Fatalf("with an agent that %s the pod is refused: %v", agent, answer)
			}
		}
		if got := fmt.Sprint(await.From(t, told)); got != "{u1 [10.244.1.7] n1}" {
			t.Errorf("the agent was told %s", got)
		}
		stop()
		if err := await.From(t, ended); err != nil {
			t.Error(err)
		}
	}
}
