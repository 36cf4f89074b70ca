package stock

import (
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/released"
)

// TestUpgradeAndRollback installs the last release by its own README.
func TestUpgradeAndRollback(t *testing.T) {
	w := start(t, Options{CNI: Flannel})
	w.deploy(bystander, shop)
	checkout := cluster.ReleasedCheckout(t)
	commands, image := w.readme(checkout)
	w.step("the last release", func() {
		archive, err := cluster.SallyportImage(w.ctx, w.t.TempDir(), released.Program(w.t, released.Last(w.t)), w.t.Output())
		w.must(err)
		w.publish(archive, image)
		w.must(w.typeIn(checkout, commands))
		w.selected()
		w.deploy(bank)
		w.healthy()
	})
	w.step("upgrade", func() {
		name, _, _ := strings.Cut(image, ":")
		w.publish(w.image, name+":next")
		w.must(w.typeIn(repository, "helm upgrade sallyport charts/sallyport --namespace sallyport --reset-then-reuse-values --wait --set image.tag=next\n"))
		w.healthy()
	})
	w.step("rollback", func() {
		w.administer("helm", "rollback", "sallyport", "--namespace", "sallyport", "--wait")
		w.healthy()
	})
}
