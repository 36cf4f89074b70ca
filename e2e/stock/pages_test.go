package stock

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/guide"
	"github.com/sallyport/sallyport/e2e/lab"
)

const readersImage = "registry.example.com/sallyport"

// TestTheTwoPages follows Getting started, and does the Daily tasks in place of its last step.
func TestTheTwoPages(t *testing.T) {
	w := bare(t, Options{CNI: Flannel})
	w.publish(w.image, readersImage+":dev")
	dir := t.TempDir()
	w.must(guide.Checkout(dir, repository, w.binary))
	reader := guide.Reader{Dir: dir, Patience: cluster.WaitLimit, Tell: t.Logf}
	reader.Command = func(host, name string, args ...string) (*exec.Cmd, error) {
		if host == "" {
			return w.Admin(name, args...)
		}
		partner, err := w.Lab.Namespace(lab.PartnerHost)
		if err != nil {
			return nil, err
		}
		cmd := partner.Command(name, args...)
		cmd.Env = []string{"PATH=" + filepath.Join(dir, "bin") + ":" + os.Getenv("PATH")}
		return cmd, nil
	}
	tutorial := reader
	tutorial.Then = func() error { // the partner's server still runs
		w.dailyTasks(reader)
		return nil
	}
	w.must(tutorial.Read(w.ctx, w.excerpt("start/kubernetes.md", "1. Build", "7. Remove everything")))
}

func (w *world) dailyTasks(reader guide.Reader) {
	reader.Env = []string{"CHART=charts/sallyport"}
	do := func(task string) { w.must(reader.Read(w.ctx, w.excerpt("operations.md", task, ""))) }
	w.step("a second team", func() {
		pods := func() string { return w.kubectl("-n", "sallyport", "get", "pods", "-o=jsonpath={..containerID}") }
		w.await(w.quiet)
		before := pods()
		do("Give a second team its own address")
		w.kubectl("create", "namespace", "crm")
		w.kubectl("-n", "crm", "create", "deployment", "web", "--image", readersImage+":dev", "--", "sallyport", "reflect")
		w.servesBothTeams()
		if pods() != before {
			w.t.Error("the second team has cost a restart")
		}
	})
	w.step("its developer", func() {
		w.administer("sh", "-c", `echo 'readers: [{kind: Group, name: crm}]' >> "$0"`, filepath.Join(reader.Dir, "values.yaml"))
		do("Change a value")
		w.developerFindsAWrongVIP()
	})
	w.step("a drain", func() {
		do("Drain a node")
		w.servesBothTeams()
	})
	w.step("a dead node", func() {
		w.must(w.CutPower(3))
		w.prints("kubectl delete node n3", "status")
		do("Replace a dead node")
		w.prints("a node that matches gateway.nodeSelector", "status")
		w.must(w.Replace(w.ctx, 3))
		w.must(w.Import(w.ctx, 3, w.image, cluster.Repository+":"+cluster.Tag, readersImage+":dev"))
		do("Add a node")
		w.servesBothTeams()
	})
	w.step("an upgrade", func() {
		w.publish(w.image, readersImage+":next")
		w.replaceIn(filepath.Join(reader.Dir, "values.yaml"), "'dev'", "next")
		do("Upgrade")
		w.servesBothTeams()
	})
}

// developerFindsAWrongVIP acts with the role admin in the namespace crm, and the chart's reader role.
func (w *world) developerFindsAWrongVIP() {
	w.kubectl("-n", "crm", "create", "rolebinding", "crm", "--clusterrole=admin", "--group=crm")
	config, err := w.Run(w.ctx, ControlPlane, "kubeadm", "kubeconfig", "user", "--client-name=developer", "--org=crm", "--config", kubeadmConfig)
	w.must(err)
	file := filepath.Join(w.t.TempDir(), "kubeconfig")
	w.must(os.WriteFile(file, []byte(config), 0o600))
	developer := "--kubeconfig=" + file
	pod := w.kubectl(developer, "-n", "crm", "get", "pods", "-o=jsonpath={.items[0].metadata.name}")
	w.prints("forbidden", "handover", readmeVIP.String(), developer)
	w.prints("leave out the destination", "trace", "crm/"+pod, "203.0.113.9:9873", developer)
	for _, c := range []struct{ vip, trace, events string }{
		{"192.0.2.99", "Helm value gateway.vips", "Steered UnknownVIP"},
		{"192.0.2.11", "The pod is selected", "Steered UnknownVIP Steered"},
	} {
		w.kubectl("patch", "egressroute", "crm", "--type=merge", "-p", `{"spec":{"vip":"`+c.vip+`"}}`)
		w.prints(c.trace, "trace", "-n", "crm", pod, developer)
		w.await(func() error {
			if got := w.kubectl(developer, "-n", "crm", "get", "events", `-o=jsonpath={.items[?(@.action=="Steer")].reason}`); got != c.events {
				return fmt.Errorf("the pod's events are %q, want %q", got, c.events)
			}
			return nil
		})
	}
}

func (w *world) servesBothTeams() {
	w.t.Helper()
	for team, vip := range map[string]string{"shop": "192.0.2.10", "crm": "192.0.2.11"} {
		w.await(func() error {
			_, err := w.Kubectl(w.ctx, "", "-n", team, "exec", "deployment/web", "--", "sallyport", "probe", "203.0.113.9:9873", "--expect", vip)
			return err
		})
	}
	w.await(w.quiet)
}

// prints waits until the output or the error of a command of the plugin has the text.
func (w *world) prints(text string, args ...string) {
	w.t.Helper()
	w.await(func() error {
		said := fmt.Sprint(w.plugin(args...))
		if !strings.Contains(said, text) {
			return fmt.Errorf("want %q in: %s", text, said)
		}
		w.t.Log(said)
		return nil
	})
}

// excerpt returns a file with the part of a page from one heading up to another. "" stands for the next heading.
func (w *world) excerpt(name, from, to string) string {
	w.t.Helper()
	page, err := os.ReadFile(filepath.Join(repository, "docs", name))
	w.must(err)
	_, text, _ := strings.Cut(string(page), "\n## "+from+"\n") // a Reader rejects a page without commands
	text, _, _ = strings.Cut(text, "\n## "+to)
	file := filepath.Join(w.t.TempDir(), filepath.Base(name))
	w.must(os.WriteFile(file, []byte(text), 0o644))
	return file
}
