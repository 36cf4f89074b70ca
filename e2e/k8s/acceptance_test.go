package k8s

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/guide"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The commands of docs/start/acceptance.md pass with the default values, and neither they nor the script leave anything
// behind. Package e2e has the broken networks.
func TestTheAcceptanceTestPassesInKubernetes(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes five minutes: make test-all AREA=cluster")
	}
	w := start(t, cluster.Options{Nodes: 4, Resolver: public})
	a := w.acceptance()
	run := func(commands string) error { _, err := a.Run(commands, nil); return err }

	w.kubectl("label", "node", "n1", "n2", "n3", "egress-gateway=true")
	w.kubectl("create", "namespace", namespace)
	w.kubectl("-n", namespace, "create", "secret", "docker-registry", "registry", "--docker-server=registry.example", "--docker-username=u", "--docker-password=p")
	_, err := w.API.Helm(w.ctx, "install", "sallyport", "../../charts/sallyport", "--namespace", namespace, "--create-namespace", "--wait", "--timeout", "1h",
		"--set", "gateway.vips={192.0.2.10-192.0.2.13}", "--set-string", "gateway.nodeSelector.egress-gateway=true",
		"--set", "image.repository="+cluster.Repository+",image.tag="+cluster.Tag, "--set", slow, "--set", "image.pullSecrets={registry}")
	w.must(err)
	w.kubectl("-n", namespace, "rollout", "status", "daemonset", "sallyport-agent")
	leftNothing := func() {
		t.Helper()
		if left := w.kubectl("get", "egressroutes,namespaces", "-o", "name"); strings.Contains(left, "sallyport-check") {
			t.Fatalf("left behind:\n%s", left)
		}
	}
	check := a.Block("nodes").Commands
	w.must(run(strings.Replace(check, " --keep", "", 1)))
	leftNothing()

	w.must(run(check))
	w.must(run(check)) // as for the next VIP
	got := w.kubectl("-n", "sallyport-check", "get", "secret/registry", "pod/first", "-o", "jsonpath={..imagePullSecrets[*].name} {.items[0].type}")
	if got != "registry kubernetes.io/dockerconfigjson" {
		t.Errorf("the pods' pull secret is %q", got)
	}
	if p := a.EveryGateway(); len(p.Passed) != 12 || !p.Pass || p.Healthy != 3 {
		t.Errorf("step 2 shows %+v", p)
	}
	// The API server goes with the node, and returns when the script has missed it.
	a.Lost = func() { w.must(w.API.Start(cluster.KubeAPIServer)) }
	w.must(a.CutOff("n1", "n4", func() {
		w.must(w.API.Kill(cluster.KubeAPIServer))
		w.must(w.Lab.CutOutsideSilently(1))
	}))
	w.must(w.Lab.Restore(1))
	w.await(func() error { return run("kubectl sallyport doctor | grep '^0 findings'\n") })
	w.must(run(a.Block("cleanup").Commands))
	leftNothing()
	w.oneHolder()
}

// acceptance starts the server of docs/start/acceptance.md, and returns a reader of that page.
func (w *world) acceptance() guide.Acceptance {
	w.t.Helper()
	repository, err := filepath.Abs("../..")
	w.must(err)
	bin := w.t.TempDir()
	for _, name := range []string{"sallyport", "kubectl-sallyport"} {
		w.must(os.Symlink(filepath.Join(repository, "bin", "sallyport"), filepath.Join(bin, name)))
	}
	a := guide.Acceptance{T: w.t, Page: filepath.Join(repository, "docs", "start", "acceptance.md"), Shell: func(script string) *exec.Cmd {
		nodes := strings.Fields("n1 n2 n3 n4")[:len(w.everyNode())]
		cmd := w.API.Shell("bash", "-c", "PATH="+bin+":$PATH\n"+strings.Replace(script, "n1 n2 n3 n4", strings.Join(nodes, " "), 1))
		cmd.Dir = repository
		return cmd
	}}
	outside, err := w.Lab.Namespace(lab.PartnerHost)
	w.must(err)
	server := outside.Command("bash", "-c", "PATH="+bin+" exec "+a.Block("outside").Commands)
	w.must(server.Start())
	w.t.Cleanup(func() { _ = server.Process.Kill(); _ = server.Wait() })
	return a
}

// accepted runs the acceptance test on three nodes, with the options for policies and callbacks. It cuts off one gateway.
func (w *world) accepted() {
	w.t.Helper()
	a := w.acceptance()
	run := func(commands string) { w.t.Helper(); _, err := a.Run(commands, nil); w.must(err) }
	// The script's route accepts callbacks only from the address of the server.
	_, err := w.Lab.Exec(lab.PartnerHost, "sh", "-c", "ip route change $(ip route show default) src "+public.String())
	w.must(err)
	options := "--on-partner 'ip netns exec " + w.Lab.Options.Prefix + "-" + lab.PartnerHost + "'"
	if !strings.HasSuffix(w.Options.CNI.Name, "tables") { // doctor reports what a policy has dropped in netfilter, for minutes
		options += " --policies"
	}
	run(strings.TrimSpace(a.Block("nodes").Commands) + " " + options + "\n")
	if p := a.EveryGateway(); len(p.Passed) != 9 || !p.Pass || p.Healthy != 3 {
		w.t.Errorf("step 2 shows %+v", p)
	}
	w.must(a.CutOff("n1", "n3", func() { w.must(w.Lab.CutOutsideSilently(1)) }))
	w.must(w.Lab.Restore(1))
	run(a.Block("cleanup").Commands)
}
