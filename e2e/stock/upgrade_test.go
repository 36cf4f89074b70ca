package stock

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/released"
)

// withOutage is the last release whose VIP the kubelet publishes as the Node's address.
const withOutage = "0.4.0"

func TestAnUpgradeGivesTheNodeItsAddressBack(t *testing.T) {
	w := bare(t, Options{CNI: Flannel})
	var image string
	w.step("outage", func() {
		checkout, archive := w.release(withOutage)
		w.deploy(bystander, shop)
		var commands string
		commands, image = w.readme(checkout)
		w.publish(archive, image)
		w.must(w.typeIn(checkout, strings.Replace(commands, " --wait", "", 1))) // Helm would wait in vain
		w.await(func() error {
			nodes, err := w.nodeObjects()
			if err == nil && !slices.ContainsFunc(nodes, func(n corev1.Node) bool { return slices.Contains(w.addresses(n), w.Options.VIP.String()) }) {
				err = fmt.Errorf("no Node has the VIP of %s as its address", withOutage)
			}
			return err
		})
		w.deploy(bank)
		w.logStatus()
	})
	w.step("upgrade", func() {
		name, _, _ := strings.Cut(image, ":")
		w.publish(w.image, name+":next")
		w.must(w.typeIn(repository, "helm upgrade sallyport charts/sallyport --namespace sallyport --reset-then-reuse-values --wait --set image.tag=next\n"))
	})
	w.watchAddresses()
	w.step("recovery", func() {
		w.selected()
		w.healthy()
		w.logStatus()
	})
}

// release returns a checkout of a release, and the archive of an image with its program.
func (w *world) release(version string) (checkout, archive string) {
	w.t.Helper()
	archive, err := cluster.SallyportImage(w.ctx, w.t.TempDir(), released.Program(w.t, version), w.t.Output())
	w.must(err)
	commit, err := os.ReadFile(filepath.Join(repository, "released", version, "commit"))
	w.must(err)
	checkout = w.t.TempDir()
	_, err = output(w.ctx, exec.Command("sh", "-c", `git -C "$0" archive "$1" README.md charts examples | tar -xC "$2"`,
		repository, strings.TrimSpace(string(commit)), checkout))
	w.must(err)
	return checkout, archive
}

func (w *world) logStatus() {
	w.t.Helper()
	status, err := w.plugin("status")
	w.t.Logf("status: %v\n%s", err, status)
}
