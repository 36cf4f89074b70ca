package e2e

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/watch"

	"github.com/sallyport/sallyport/e2e/bigapi"
	"github.com/sallyport/sallyport/e2e/lab"
)

// A gateway that never saw a pod selected learns of it from its connections: from the holder's, or from its own kernel's.
func TestManyRestartsKeepTheConnectionsOfAPodThatIsNoLongerSelected(t *testing.T) {
	for name, gateways := range map[string][]int{"replicated": {1, 2, 3}, "alone": {1}} {
		t.Run(name, func(t *testing.T) {
			w := start(t, lab.Options{Nodes: 4, GatewayNodes: gateways})
			holder := w.holder()
			w.seenEventually(selected(4), partner, theVIP)
			s, err := w.StartListening(selected(4), partner)
			w.must(err)
			defer s.Stop()
			w.must(w.Annotate(selected(4), ""))
			w.await(func() error {
				if w.status(lab.Gateway, holder).Routes[0].Pods != 3 {
					return errors.New("the pod is still selected")
				}
				return nil
			})
			w.goesOn(s)
			standbys := others(gateways, holder)
			for _, j := range standbys {
				w.must(w.Reboot(j))
				w.must(os.RemoveAll(w.StateDir(lab.Gateway, j)))
				w.startAfterBoot(j)
				w.inStep(holder, standbys...)
			}
			w.must(w.gateway(holder).Kill())
			if len(standbys) == 0 {
				w.restartGateway(holder)
				standbys = gateways
			}
			successor := w.awaitHolder(standbys...)
			w.goesOn(s)
			w.noLeak()

			other, err := w.Pod(unselected(4))
			w.must(err)
			routes, err := w.Exec(lab.NodeName(successor), "ip", "route", "show", "table", "all", other.Addr.String())
			if w.must(err); strings.TrimSpace(routes) != "" {
				t.Errorf("the gateway has a route to a pod that was never selected: %s", routes)
			}
		})
	}
}

// The routes lead to 0.0.0.0/0. The selector of the agent on n3 misses the gateway's node.
func TestManyNodesThatAnAgentDoesNotWatch(t *testing.T) {
	w := newWorld(t, lab.Options{GatewayNodes: []int{1}, GatewayArgs: unhurried})
	api := bigapi.New(20)
	source, err := api.ServeIn(w.Lab)
	w.must(err)
	defer api.Close()
	_, err = w.StartGateway(1, source...)
	w.must(err)
	for j, gateways := range map[int]string{1: "n1", 2: "n1", 3: "n9"} {
		_, err = w.StartAgent(j, append(source, "--gateway-nodes", "kubernetes.io/hostname="+gateways, "--internal-cidr", "192.0.2.0/24,10.0.0.0/8,"+bigapi.NodeCIDR)...)
		w.must(err)
	}
	w.awaitReady()
	for j := 1; j <= 3; j++ {
		for namespace, name := range []string{selected(j), unselected(j)} {
			p, err := w.Pod(name)
			w.must(err)
			object := bigapi.Pod(bigapi.Namespace(namespace), name, lab.NodeName(j))
			object.Status.PodIP = p.Addr.String()
			api.SendPod(watch.Added, object)
		}
		w.seenEventually(selected(j), partner, theVIP)
		w.seenEventually(unselected(j), lab.PublicAddr, lab.OutsideAddr(j))
	}
	w.pings(selected(2), lab.OutsideAddr(3))
	for j := 1; j <= 3; j++ {
		if problems := fmt.Sprint(w.status(lab.Agent, j).Problems); strings.Contains(problems, "watches all Nodes") != (j == 3) {
			t.Errorf("the agent on n%d reports %s", j, problems)
		}
	}
	_, out, err := w.Get(t.Context(), lab.Gateway, 1, "/trace?namespace=ns1&to=203.0.113.9:443&pod="+unselected(2))
	if w.must(err); !strings.Contains(string(out), "10.244.2.11") {
		t.Errorf("the gateway's trace does not find an unselected pod:\n%s", out)
	}
	w.noLeak()
}
