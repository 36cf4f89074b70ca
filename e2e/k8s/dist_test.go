package k8s

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The release's image does the main job with the packaged chart, which gets only the VIP, and then with install.yaml.
// packaging/try.sh builds the release.
func TestTheReleaseInstalls(t *testing.T) {
	if os.Getenv("SALLYPORT_DIST") == "" {
		t.Skip("needs a release: make test-all AREA=dist")
	}
	const version = "0.91.0"
	dist := filepath.Join(os.Getenv("SALLYPORT_DIST"), "current", "dist")
	w := start(t, cluster.Options{Images: []string{filepath.Join(dist, "sallyport_"+version+"_image.tar")}})
	works := func() {
		for _, j := range w.everyNode() {
			for _, role := range []lab.Role{lab.Agent, lab.Gateway} {
				w.await(w.ready(role, j))
				if s, err := w.status(role, j); err != nil || s.Version != version {
					w.t.Errorf("the %s on n%d has the version %q: %v", role, j, s.Version, err)
				}
			}
		}
		w.route()
		l := w.load()
		holder := w.holder(w.everyNode()...)
		w.kubectl("delete", "pods", "-n", namespace, "-l", "app.kubernetes.io/component=gateway", "--field-selector", "spec.nodeName="+lab.NodeName(holder))
		l.goesOn(w.everyNode()...)
		l.kept(w.everyNode()...)
		w.noLeak()
		w.remove(l.app)
	}
	w.step("preflight", func() {
		out := w.kubectl("-n", "kube-system", "debug", "node/n1", "--profile=sysadmin", "--image=release.sallyport.test/sallyport:"+version,
			"--", "sallyport", "doctor", "--preflight", "--vip", theVIP.String())
		pod := regexp.MustCompile(`node-debugger-\S+`).FindString(out)
		w.await(func() error {
			if phase := w.kubectl("-n", "kube-system", "get", "pod", pod, "-o", "jsonpath={.status.phase}"); phase != "Succeeded" && phase != "Failed" {
				return fmt.Errorf("%s is %s", pod, phase)
			}
			return nil
		})
		if said := w.kubectl("-n", "kube-system", "logs", pod); !strings.Contains(said, "nothing keeps Sallyport from running") {
			w.t.Errorf("the preflight check says: %s", said)
		}
	})
	w.step("chart", func() {
		_, err := w.API.Helm(w.ctx, "install", "sallyport", filepath.Join(dist, "sallyport-"+version+".tgz"), "--namespace", namespace, "--create-namespace",
			"--set", "gateway.vips={"+theVIP.String()+"}")
		w.must(err)
		works()
		w.uninstall()
		w.kubectl("delete", "crd/egressroutes.sallyport.dev", "namespace/"+namespace)
	})
	w.step("install.yaml", func() {
		// The file's first comment has the commands, indented.
		commands, err := exec.Command("sed", "-n", "/^apiVersion/q; s/^#   //p", filepath.Join(dist, "install.yaml")).Output()
		w.must(err)
		shell := w.API.Shell("bash", "-eo", "pipefail", "-c", string(commands))
		shell.Dir = dist
		if out, err := shell.CombinedOutput(); err != nil {
			w.t.Fatalf("%s: %v: %s", commands, err, out)
		}
		works()
	})
}
