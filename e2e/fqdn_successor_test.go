package e2e

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/dnscache"
)

// Each answer has another address, so a successor cannot find the pod's address by a lookup of its own.
func TestASuccessorHasTheAddressThatAPodWasJustGiven(t *testing.T) {
	t.Parallel()
	const patience = time.Second // of the holder with a standby
	w, server := dnsLab(t)
	holder := w.holder()
	successor, pod := holder%3+1, selected(holder)
	var name string
	var addr netip.Addr
	count := 0
	resolveNewName := func() time.Duration {
		count++
		name = fmt.Sprintf("n%d.pay.example", count)
		server.set(name, dnsName{addrs: 1, ttl: 300, quirk: rotating})
		began := time.Now()
		w.await(func() (err error) {
			addr, err = netip.ParseAddr(w.resolverAt(pod, "udp", nodeLocalDNS).lossy().addresses(name))
			return err
		})
		return time.Since(began)
	}
	successorCatchesUp := func() {
		await.True(t, "the heir has "+name, func() bool {
			return slices.ContainsFunc(w.status(lab.Gateway, successor).Names, func(e dnscache.Entry) bool { return e.Host == name })
		})
	}
	resolveNewName()
	successorCatchesUp()
	w.sh(lab.NodeName(successor), "iptables -I"+dropHoldersReplies)
	if took := resolveNewName(); took < patience {
		t.Fatalf("after %v, the pod has an address that the heir lacks", took)
	}
	w.sh(lab.NodeName(successor), "iptables -D"+dropHoldersReplies)
	successorCatchesUp()

	await.True(t, "a name resolves without a timeout", func() bool { return resolveNewName() < patience })
	w.sh(lab.NodeName(successor), "iptables -I"+dropHoldersReplies)
	w.await(func() error {
		_, err := w.handOver(holder, "--to", lab.NodeName(successor))
		return err
	})
	if as, err := w.connect(pod, addr, await.Limit); err != nil || as != theVIP.String() {
		t.Errorf("after the handover, %s sees %q: %v", name, as, err)
	}
}
