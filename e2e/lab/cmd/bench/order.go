package main

import (
	"fmt"

	"github.com/sallyport/sallyport/e2e/lab"
)

// inOrder has the node take a connection's packets from its pod on one processor, as the queues of a
// network card do (RPS, Documentation/networking/scaling.rst), until undo. The lab's links have no
// queues: what a system call sends and what an acknowledgement lets go are on two processors and
// overtake each other, which TCP takes for loss. A bulk rate was then one of two, by luck.
func (w *world) inOrder(from string) (undo func(), err error) {
	p, err := w.Pod(from)
	if err != nil {
		return nil, err
	}
	node, err := w.Namespace(lab.NodeName(p.Node))
	if err != nil {
		return nil, err
	}
	set := func(processors string) error {
		out, err := node.Command("sh", "-c", "for q in /sys/class/net/lxc*/queues/rx-*/rps_cpus; do echo "+processors+" > $q || exit; done").CombinedOutput()
		if err != nil {
			return fmt.Errorf("set rps_cpus in %s: %w: %s", node.Name, err, out)
		}
		return nil
	}
	return func() { _ = set("0") }, set("3")
}
