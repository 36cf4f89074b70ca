package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// verdict stands in for a test, and keeps the errors of its cleanups.
type verdict struct {
	testing.TB
	cleanups []func()
	errors   []string
}

func (v *verdict) Cleanup(f func())    { v.cleanups = append(v.cleanups, f) }
func (v *verdict) Error(args ...any)   { v.errors = append(v.errors, fmt.Sprint(args...)) }
func (v *verdict) Attr(string, string) {}

// judge returns what the lab's cleanup says of a test that looks for nothing itself.
func (w *world) judge(test func()) string {
	v := &verdict{TB: w.t}
	w.CheckInvariants(v)
	test()
	for _, cleanup := range slices.Backward(v.cleanups) {
		cleanup()
	}
	w.must(w.Partner.ForgetRefused())
	return strings.Join(v.errors, "\n")
}

func TestALabsCleanupFindsWhatBreaksAnInvariant(t *testing.T) {
	t.Parallel()
	// Without a binary, only judge checks this lab. Its holder and its SNAT are made by hand.
	w := &world{Lab: lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spe"), Nodes: 2, VIPs: []netip.Addr{theVIP, theVIP6}}), t: t}
	w.prepare()
	w.sh("n1", "ip address add %s/32 dev eth0; ip address add %s/128 dev eth0 nodad", theVIP, theVIP6)
	w.sh("n1", "iptables-nft -t nat -I POSTROUTING -d %s -j SNAT --to-source %s", partner, theVIP)
	leak := func(f side) {
		_, _ = w.Exec(selected(2), "ping", "-c", "1", "-W", "0.01", f.partner.String())
		await.Until(t, func() error {
			if n, err := w.Partner.RefusedPackets(); n == 0 {
				return errors.Join(errors.New("the partner has refused nothing"), err)
			}
			return nil
		})
	}
	rival := func(f side, flags string) {
		w.sh("n2", "ip address add %s dev eth0 %s", f.vip, flags)
		defer w.sh("n2", "ip address flush dev eth0 to %s", f.vip)
		listener, err := w.WatchARP(0)
		w.must(err)
		defer listener.Stop()
		await.True(t, "the lab has asked ten times", func() bool { return len(listener.Utterances(f.vip)) >= 20 })
	}
	for _, c := range []struct {
		name string
		test func()
		want string
	}{
		{"a selected pod as the VIP", func() { w.sees(selected(1), partner, theVIP) }, ""},
		{"an unselected pod as the VIP", func() { w.sees(unselected(1), partner, theVIP) }, "no route selects pod-1-2"},
		{"a leak", func() { leak(families[0]) }, "wrong source"},
		{"a leak in IPv6", func() { leak(families[1]) }, "wrong source"},
		{"a declared leak", func() { w.expectLeaksFrom(2); leak(families[0]) }, ""},
		{"a leak of another node", func() { end := w.expectLeaksFrom(1); leak(families[0]); end() }, "wrong source"},
		{"a leak after the declared time", func() { w.expectLeaksFrom(2)(); leak(families[0]) }, "wrong source"},
		{"two holders", func() { rival(families[0], "") }, "two holders"},
		{"two holders in IPv6", func() { rival(families[1], "nodad") }, "two holders"},
	} {
		if got := w.judge(c.test); !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%s: the cleanup says %q, want %q", c.name, got, c.want)
		}
	}
}
