package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/snat"
)

// Other software's ct marks neither stop a selected pod's traffic, nor let a packet bypass the VIP.
func TestForeignCTMarksOpenNoLeak(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: []string{"--fast-path=false"}}, families) // the rules see each packet
	w.begin()
	pod := selected(2)
	var streams []*lab.Stream
	open := func() {
		t.Helper()
		for _, f := range families {
			w.seenEventually(pod, f.partner, f.vip)
			w.sees(pod, f.public, f.node(2))
			steered, err := w.StartStream(pod, f.partner, pace)
			w.must(err)
			direct, err := w.StartStream(pod, f.public, pace)
			w.must(err)
			streams = append(streams, steered, direct)
		}
	}
	open()
	for _, hook := range []string{"postrouting", "prerouting"} {
		w.nft("n2", fmt.Sprintf("table inet vpn { chain marks { type filter hook %s priority -150; ct direction original ct mark set 0x1000; }; }", hook))
		open()
		w.survive(streams)
		w.sh("n2", "nft delete table inet vpn")
		w.survive(streams)
	}

	t.Log("the next agent finds the connections of a pod that no view selects, which are in their grace")
	w.must(w.Annotate(pod, ""))
	w.awaitSelected(2, pod, false)
	for range 2 { // the second agent's saved view is newer than the edit
		w.exchange(lab.Agent, 2, binary)
		w.survive(streams)
	}
	w.noLeak()
	if n := w.status(lab.Agent, 2).WrongSourceConnections; n > 0 {
		t.Errorf("the agent reports %d connections with a wrong source", n)
	}
}

// No agent runs beside this gateway, so only its own rules prevent a leak.
func TestForeignZonesAndFwmarksOnTheHolderOpenNoLeak(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, families)
	_, err := w.StartAgent(2)
	w.must(err)
	w.restartGateway(1)
	w.await(w.ready(lab.Agent, 2))
	w.nft("n1", "table inet other { chain zones { type filter hook prerouting priority -310; ct zone set 7; }; }")
	for _, f := range families {
		w.await(func() error {
			_, err := w.SeenAs(selected(2), f.partner, time.Second)
			if w.noLeak(); t.Failed() {
				return nil
			}
			return err
		})
	}
	w.nft("n1", "delete table inet other; table inet other { chain marks { type filter hook prerouting priority -150; meta mark set 1; }; }")
	for _, f := range families {
		w.grows("dropped packets", 1, w.droppedBy(1, snat.RefusedUnmarked), func() { w.sendDatagram(selected(2), udpTo(f.partner), []byte("egress")) })
	}
	w.noLeak()
}
