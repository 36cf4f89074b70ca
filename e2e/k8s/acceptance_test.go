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
	repository, err := filepath.Abs("../..")
	w.must(err)
	bin := t.TempDir()
	for _, name := range []string{"sallyport", "kubectl-sallyport"} {
		w.must(os.Symlink(filepath.Join(repository, "bin", "sallyport"), filepath.Join(bin, name)))
	}
	a := guide.Acceptance{T: t, Page: filepath.Join(repository, "docs", "start", "acceptance.md"), Shell: func(script string) *exec.Cmd {
		cmd := w.API.Shell("bash", "-c", "PATH="+bin+":$PATH\n"+script)
		cmd.Dir = repository
		return cmd
	}}
	run := func(commands string) error { _, err := a.Run(commands, nil); return err }
	outside, err := w.Lab.Namespace(lab.PartnerHost)
	w.must(err)
	server := outside.Command("bash", "-c", "PATH="+bin+" exec "+a.Block("outside").Commands)
	w.must(server.Start())
	defer func() { _ = server.Process.Kill(); _ = server.Wait() }()

	w.kubectl("label", "node", "n1", "n2", "n3", "egress-gateway=true")
	w.kubectl("create", "namespace", namespace)
	w.kubectl("-n", namespace, "create", "secret", "docker-registry", "registry", "--docker-server=registry.example", "--docker-username=u", "--docker-password=p")
	_, err = w.API.Helm(w.ctx, "install", "sallyport", "../../charts/sallyport", "--namespace", namespace, "--create-namespace", "--wait", "--timeout", "1h",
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
