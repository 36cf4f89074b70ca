package cluster_test

import (
	"net/netip"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
)

// A gateway that starts while the API server is away answers callbacks as before, by the view that it saved.
func TestCallbacksOutliveARestartWithoutTheSource(t *testing.T) {
	from := []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24"), netip.MustParsePrefix("2001:db8:7::/48")}
	four, six := netip.MustParseAddr("10.244.1.1"), netip.MustParseAddr("2001:db8:244::1")
	before := cluster.Snapshot{
		Routes: []cluster.Route{{
			Name: "payments", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("2001:db8:2::10")},
			Callbacks: []cluster.Callback{{From: from, Ports: []cluster.Port{{Protocol: cluster.TCP, First: 443, Last: 444}}}},
		}},
		Pods:       []cluster.Pod{{Namespace: "shop", Name: "web-0", Node: "n1", Addrs: []netip.Addr{four, six}}},
		Namespaces: []cluster.Namespace{{Name: "shop"}},
		Nodes:      []cluster.Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8:2::1")}}},
	}
	for _, s := range []cluster.Service{ // the older of two has the port
		{Name: "billing", Created: time.Unix(2, 0).UTC()},
		{Name: "hooks", Created: time.Unix(1, 0).UTC(), Sources: from[:1], NodePorts: true, Affinity: time.Hour},
	} {
		s.Namespace, s.UID, s.Annotation = "shop", s.Name, "payments"
		s.Ports = []cluster.ServicePort{{Protocol: cluster.TCP, Port: 443, Pods: []netip.AddrPort{netip.AddrPortFrom(four, 8443), netip.AddrPortFrom(six, 8443)}}}
		before.Services = append(before.Services, s)
	}
	file := filepath.Join(t.TempDir(), "gateway-view.json")
	if err := savedview.Save(file, before); err != nil {
		t.Fatal(err)
	}
	after, err := savedview.Restore(file)
	if err != nil {
		t.Fatal(err)
	}
	want, wrong := cluster.Build(before, nil)
	got, still := cluster.Build(after, nil)
	if len(want.Callbacks) != 2 || want.Callbacks[0].Affinity != time.Hour || !reflect.DeepEqual(got.Callbacks, want.Callbacks) {
		t.Errorf("callbacks\n%+v, before\n%+v", got.Callbacks, want.Callbacks)
	}
	if !reflect.DeepEqual(still, wrong) {
		t.Errorf("problems %v, before %v", still, wrong)
	}
}
