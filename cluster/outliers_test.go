package cluster

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/internal/inet"
)

func TestOnlyPodsShowWhereUnknownSendersAreHeld(t *testing.T) {
	type step struct {
		after    time.Duration
		inView   bool
		assigned bool
		shown    bool
		want     string
	}
	const bridged, routed = "10.88.0.5", "10.99.0.5"
	for _, c := range []struct {
		name, addr, uid string
		steps           []step
	}{
		{"a pod on a bridge", bridged, "a", []step{{inView: true, want: "[10.88.0.0/24]"}, {after: time.Hour, want: "[10.88.0.0/24]"}}},
		{"a new pod on a bridge", bridged, "a", []step{{assigned: true, want: "[10.88.0.0/24]"}}},
		{"a container of Docker", "172.17.0.5", "", []step{{inView: true, shown: true, want: "[]"}, {shown: true, want: "[]"}}},
		{"a pod in the pod CIDR", "10.244.1.5", "a", []step{{inView: true, assigned: true, want: "[]"}, {shown: true, want: "[]"}}},
		{"a routed pod's life", routed, "a", []step{
			{assigned: true, want: "[10.99.0.5/32]"},
			{after: time.Hour, shown: true, want: "[10.99.0.5/32]"},
			{inView: true, shown: true, want: "[]"},
			{after: time.Hour, shown: true, want: "[10.99.0.5/32]"}, // deleted with --force
			{want: "[]"},
		}},
		{"a network that shows no pods", routed, "a", []step{{inView: true, want: "[]"}, {want: "[10.99.0.5/32]"}, {after: time.Hour, want: "[]"}}},
	} {
		var o Outliers
		now, addrs := time.Unix(1e9, 0), []netip.Addr{netip.MustParseAddr(c.addr)}
		bridges := func() []netip.Prefix { return ranges("172.17.0.0/16", "10.88.0.0/24", "10.244.0.0/16") }
		for i, s := range c.steps {
			now = now.Add(s.after)
			var pods []Pod
			var network NodeNetwork
			if s.inView {
				pods = []Pod{{UID: c.uid, Addrs: addrs}}
			}
			if s.assigned {
				o.Assigned(addrs, now)
			}
			if s.shown {
				network.LinkOf = map[netip.Addr]PodLink{addrs[0]: {Interface: 5}}
			}
			if got := fmt.Sprint(UnknownPodRanges{}.WithOutliers(o.Update(pods, ranges("10.244.1.0/24"), network, bridges, now), inet.IPv4).Ranges); got != s.want {
				t.Errorf("%s, step %d: the node holds %s, want %s", c.name, i, got, s.want)
			}
		}
	}
}
