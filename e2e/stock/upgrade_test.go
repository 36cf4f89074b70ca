package stock

import (
	"fmt"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/released"
	"github.com/sallyport/sallyport/host/source/kube"
)

// TestUpgradeAndRollback installs the last release by its own README.
func TestUpgradeAndRollback(t *testing.T) {
	w := start(t, Options{CNI: Flannel})
	w.deploy(bystander, shop)
	u := &user{world: w, dir: t.TempDir(), namespace: "sallyport"}
	w.copyCheckout(u.dir, repository)
	u.run("mkdir -p bin && ln -s '" + w.binary + "' bin/kubectl-sallyport")
	checkout := cluster.ReleasedCheckout(t)
	upgrade := func(reuse string) {
		notes := u.run("helm upgrade sallyport charts/sallyport -n sallyport --wait --set image.tag=next " + reuse)
		w.t.Log(notes)
		w.healthy()
		w.await(w.released)
	}
	w.step("the last release", func() {
		archive, err := cluster.SallyportImage(w.ctx, w.t.TempDir(), released.Program(w.t, released.Last(w.t)), w.t.Output())
		w.must(err)
		commands, image := w.readme(checkout)
		w.publish(archive, image)
		w.publish(w.image, readersImage+":next")
		w.must(w.typeIn(checkout, commands))
		w.selected()
		w.deploy(bank)
		w.healthy()
	})
	w.step("an upgrade", func() { upgrade("--reset-then-reuse-values") })
	w.step("helm rollback while a node waits", func() {
		u.breakAgents()
		w.taintAsAfterABoot(3)
		u.waits(3, "cannot pull the image")
		u.run("helm rollback sallyport -n sallyport")
		w.getsPods(3)
		u.run(rolledOut)
		// A node's next pod makes the newer plugin remove its configuration, as the upgrade steps say.
		next := app{name: "next", namespace: "other", to: lab.PublicAddr}
		w.deploy(next)
		w.kubectl("rollout", "status", "daemonset", next.name, "--namespace", next.namespace, "--timeout=1h")
		w.remove(next)
		w.healthy()
	})
	w.step("an upgrade with reused values", func() { upgrade("--reuse-values") })
}

const rolledOut = "kubectl -n sallyport rollout status daemonset/sallyport-agent && kubectl -n sallyport rollout status statefulset/sallyport-gateway"

// released returns nil if each agent has annotated its Node.
func (w *world) released() error {
	nodes, err := w.nodeObjects()
	for _, n := range nodes {
		if got := n.Annotations[kube.BootIDKey]; got == "" || got != n.Status.NodeInfo.BootID {
			return fmt.Errorf("%s has the boot ID %q, and the annotation %q", n.Name, n.Status.NodeInfo.BootID, got)
		}
	}
	return err
}
