package e2e

import (
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// several returns a list of n items.
func several[T any](n int, item func(i int) T) (all []T) {
	for i := range n {
		all = append(all, item(i))
	}
	return all
}

// extremeRoute has each list, text and number of an EgressRoute at its limit. The CRD states those.
func extremeRoute(vips []netip.Addr) v1alpha1.EgressRouteSpec {
	ports := func(first int) []v1alpha1.Port {
		return several(32, func(i int) v1alpha1.Port {
			port := int32(first + 4*i)
			return v1alpha1.Port{Protocol: []string{"TCP", "UDP", "SCTP"}[i%3], Port: &port, EndPort: new(port + 1)}
		})
	}
	allPorts := []v1alpha1.Port{{Protocol: "TCP", Port: new(int32(1)), EndPort: new(int32(math.MaxUint16))}, {Protocol: "UDP"}}
	// cidr returns the i-th of some addresses that are not adjacent. The families alternate.
	cidr := func(third, i int) v1alpha1.CIDR {
		addr := netip.AddrFrom4([4]byte{198, 18, byte(third + i/128), byte(2 * i)})
		if i%2 == 1 {
			addr = lab.Twin(addr)
		}
		return v1alpha1.CIDR(netip.PrefixFrom(addr, addr.BitLen()).String())
	}
	label := strings.Repeat("x", 63) + "."
	longest := strings.Repeat(label, 3) + strings.Repeat("y", 53) + ".example"
	network := netip.MustParsePrefix("198.18.0.0/24")
	destinations := []v1alpha1.Destination{
		{CIDR: partner.String() + "/32", Ports: allPorts}, {CIDR: partner6.String() + "/128"},
		{CIDR: network.String(), Except: several(64, func(i int) v1alpha1.CIDR { return cidr(0, 2*i) })},
		{CIDR: lab.TwinRange(network).String(), Except: several(64, func(i int) v1alpha1.CIDR { return cidr(0, 2*i+1) })},
		{CIDR: string(cidr(4, 0)), Ports: ports(1)}, {CIDR: string(cidr(4, 1)), Ports: ports(65410)},
		{CIDR: "10.20.0.5/32"}, // it may be a ClusterIP
		{CIDR: "0.0.0.0/0", Ports: ports(100)[:1]}, {CIDR: "::/0", Ports: ports(100)[:1]},
		{Host: longest, Ports: ports(1)}, {Host: "*." + longest[2:]}, {Host: "**." + longest[3:]},
		{Host: "a.b"}, {Host: "*.a.b"}, {Host: "**.a.b"}, {Host: "**.cloud.example"},
	}
	destinations = append(destinations, several(512-len(destinations), func(i int) v1alpha1.Destination {
		return v1alpha1.Destination{CIDR: string(cidr(8, i))}
	})...)
	callbacks := several(16, func(i int) v1alpha1.Callback {
		return v1alpha1.Callback{From: []v1alpha1.CIDR{cidr(16, i)}, Ports: ports(20000 + i)[:1]}
	})
	callbacks[0].Ports = ports(10000)
	callbacks[1].From = several(64, func(i int) v1alpha1.CIDR { return cidr(20, i) })
	return v1alpha1.EgressRouteSpec{
		VIPs:         several(len(vips), func(i int) v1alpha1.VIP { return v1alpha1.VIP(vips[i].String()) }),
		Destinations: destinations, Callbacks: callbacks, Exclusive: true, Audit: true,
		Limits: &v1alpha1.Limits{Bandwidth: new("100G"), ConnectionsPerPod: new(int32(math.MaxInt32))},
	}
}

// A route's content sets the attributes of rules, such as offsets. The recording of this test takes the extremes to the old kernels.
func TestARouteWorksWithEachFieldAtItsLimit(t *testing.T) {
	t.Parallel()
	four := several(8, func(i int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(10 + i)}) })
	six := several(8, func(i int) netip.Addr { return lab.Twin(four[i]) })
	dns := netip.AddrPortFrom(lab.OutsideAddr(1), dnsPort)
	w := newWorld(t, lab.Options{
		Nodes: 2, GatewayNodes: []int{1}, VIPs: slices.Concat(four, six), Everyday: true,
		GatewayArgs: []string{"--audit-log", t.TempDir() + "/audit.jsonl"}, Env: []string{"SALLYPORT_NAMES_SERVER=" + dns.String()},
	})
	zone := lab.NewZone()
	t.Cleanup(zone.Close)
	w.must(zone.Serve(w.Lab, "n1", dns))
	spec := extremeRoute(w.Options.VIPs)
	spec.NamespaceSelector = &metav1.LabelSelector{}
	for _, d := range spec.Destinations {
		if d.Host != "" && !strings.HasPrefix(d.Host, "*") {
			zone.Set(d.Host, "198.18.200.1", "2001:db8::c612:c801")
		}
	}
	name := strings.Repeat("r", 253)
	route := v1alpha1.EgressRoute{Spec: spec}
	route.APIVersion, route.Kind, route.Name = "sallyport.dev/v1alpha1", "EgressRoute", name
	text, err := yaml.Marshal(route)
	w.must(err)
	w.must(w.Manifests.WriteText("extreme.yaml", string(text)))
	w.must(w.Manifests.WriteRoute("payments", poolSpec([]netip.Addr{theVIP, theVIP6}, "limits: {bandwidth: 1M, connectionsPerPod: 1}")))
	w.must(w.Annotate(selected(2), name))
	endpoints := []netip.Addr{w.addrOf(selected(2)), lab.Twin(w.addrOf(selected(2)))}
	w.must(w.Manifests.WriteService("hooks", name, endpoints, lab.Called{Name: "hook", Protocol: "TCP", Port: 10000, Target: math.MaxUint16}))
	w.begin()
	w.sees(selected(2), partner, vipOf(selected(2), four))
	w.sees(selected(2), partner6, vipOf(selected(2), six))
	for _, role := range []lab.Role{lab.Gateway, lab.Agent} {
		s := w.status(role, 1)
		if s.Apply.Error != "" || slices.ContainsFunc(s.Problems, func(p cluster.Problem) bool { return p.Reason == cluster.Invalid }) {
			t.Errorf("the %s reports %q and %v", role, s.Apply.Error, s.Problems)
		}
	}
}
