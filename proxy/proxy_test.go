package proxy

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestParseTarget(t *testing.T) {
	for text, want := range map[string]string{
		"api.partner.example:443":                    "api.partner.example:443",
		"API.Partner.Example.:443":                   "api.partner.example:443",
		"203.0.113.5:8443":                           "203.0.113.5:8443",
		"[2001:db8::5]:443":                          "[2001:db8::5]:443",
		"[::ffff:203.0.113.5]:443":                   "203.0.113.5:443",
		"_sip.partner.example:5060":                  "_sip.partner.example:5060",
		"xn--bcher-kva.example:443":                  "xn--bcher-kva.example:443",
		"api.partner.example":                        "has no port",
		"api.partner.example:":                       "has no port between",
		"api.partner.example:0":                      "port 0",
		"api.partner.example:65536":                  "has no port between",
		"2001:db8::5:443":                            "without brackets",
		"[203.0.113.5]:443":                          "no IPv6 address in its brackets",
		"[fe80::1%eth0]:443":                         "has an IPv6 zone",
		"127.1:80":                                   "neither",
		"0x7f000001:80":                              "neither",
		"2130706433:80":                              "neither",
		"":                                           "has no port",
		":443":                                       "neither",
		"a..b:443":                                   "neither",
		"a b:443":                                    "neither",
		"user@api.partner.example:1":                 "neither",
		"bücher.example:443":                         "neither",
		strings.Repeat("a", 64) + ".example:443":     "neither",
		strings.Repeat("a.", 200) + "example:443":    "neither",
		"https://api.partner.example:443":            "without brackets",
		"evil.example\r\nX-Injected: yes\r\n\r\n:44": "without brackets",
	} {
		target, err := ParseTarget(text)
		switch {
		case err != nil && !strings.Contains(err.Error(), want):
			t.Errorf("%q: %v, want %q", text, err, want)
		case err != nil && strings.ContainsAny(err.Error(), "\r\n"):
			t.Errorf("%q: the error %q has lines of its own", text, err)
		case err == nil && target.String() != want:
			t.Errorf("%q is %s, want %s", text, target, want)
		}
	}
}

func FuzzParseTarget(f *testing.F) {
	f.Add("api.partner.example:443")
	f.Add("[2001:db8::5]:443")
	f.Fuzz(func(t *testing.T, text string) {
		target, err := ParseTarget(text)
		if err != nil {
			return
		}
		if again, err := ParseTarget(target.String()); err != nil || again != target {
			t.Errorf("%q is %s, and that is %s, %v", text, target, again, err)
		}
	})
}

func prefixes(texts ...string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

func addrs(texts ...string) (all []netip.Addr) {
	for _, text := range texts {
		all = append(all, netip.MustParseAddr(text))
	}
	return all
}

var https = []cluster.Port{{Protocol: cluster.TCP, First: 443, Last: 443}}

func TestAllowed(t *testing.T) {
	a := Allowed{
		Route: "payments",
		Ranges: []cluster.Destination{
			{CIDR: netip.MustParsePrefix("203.0.113.0/24"), Except: prefixes("203.0.113.128/25"), Ports: https},
			{CIDR: netip.MustParsePrefix("198.51.100.7/32")},
			{CIDR: netip.MustParsePrefix("198.51.100.8/32"), Ports: []cluster.Port{{Protocol: cluster.UDP, First: 443, Last: 443}}},
		},
		Hosts:     []Host{{Name: "api.partner.example", Ports: https}, {Name: "*.pay.example"}},
		Forbidden: prefixes("10.244.0.0/16", "169.254.0.0/16"),
	}
	for _, c := range []struct {
		target   string
		resolved []netip.Addr
		want     []netip.Addr // none: refused
		says     string
	}{
		{"203.0.113.5:443", nil, addrs("203.0.113.5"), ""},
		// An address, where the client may have been given a host's name.
		{"203.0.113.5:80", nil, nil, "EgressRoute payments does not have 203.0.113.5:80: let the proxy resolve the name (socks5h)"},
		{"203.0.113.200:443", nil, nil, "does not have"},
		{"198.51.100.7:5432", nil, addrs("198.51.100.7"), ""},
		{"198.51.100.8:443", nil, nil, "does not have"}, // UDP alone
		{"10.244.1.7:443", nil, nil, "is a cluster-internal or host-local address"},
		// By name, wherever it leads, but never into the cluster.
		{"api.partner.example:443", addrs("192.0.2.77", "::ffff:192.0.2.78"), addrs("192.0.2.77", "192.0.2.78"), ""},
		{"api.partner.example:443", addrs("10.244.1.7", "192.0.2.77"), addrs("192.0.2.77"), ""},
		{"api.partner.example:443", addrs("169.254.169.254"), nil, "is a cluster-internal or host-local address"},
		{"api.partner.example:80", addrs("192.0.2.77"), nil, "does not have api.partner.example:80"},
		{"eu1.pay.example:9", addrs("192.0.2.77"), addrs("192.0.2.77"), ""},
		{"pay.example:9", addrs("192.0.2.77"), nil, "does not have"},
		{"a.eu1.pay.example:9", addrs("192.0.2.77"), nil, "does not have"},
		// By another name, judged by each of its addresses.
		{"www.partner.example:443", addrs("192.0.2.77", "203.0.113.5", "203.0.113.6"), addrs("203.0.113.5", "203.0.113.6"), ""},
		{"www.partner.example:443", addrs("192.0.2.77"), nil, "does not have www.partner.example:443: add it"},
	} {
		target, err := ParseTarget(c.target)
		if err != nil {
			t.Fatal(err)
		}
		if target.Name == "" {
			c.resolved = []netip.Addr{target.Addr}
		}
		got, refusal := a.FilterAddrs(target, c.resolved)
		if !slices.Equal(got, c.want) || (refusal == nil) != (c.says == "") || refusal != nil && (!strings.Contains(refusal.Message, c.says) || refusal.Reason != NotAllowed) {
			t.Errorf("%s at %v: %v, %v; want %v, %q", c.target, c.resolved, got, refusal, c.want, c.says)
		}
	}
}

func TestNobodyIsAskedForANameThatCannotBeAllowed(t *testing.T) {
	a := Allowed{Hosts: []Host{{Name: "api.partner.example"}}}
	for name, refused := range map[string]bool{"api.partner.example:443": false, "c2VjcmV0.evil.example:443": true, "203.0.113.5:443": false} {
		target, err := ParseTarget(name)
		if err != nil {
			t.Fatal(err)
		}
		if refusal := a.Name(target); (refusal != nil) != refused {
			t.Errorf("%s: %v", name, refusal)
		}
	}
	a.Ranges = []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}
	if refusal := a.Name(Target{Name: "www.partner.example", Port: 443}); refusal != nil {
		t.Errorf("a name that may lead into a range: %v", refusal)
	}
}

func TestRead(t *testing.T) {
	view := cluster.Snapshot{
		Routes: []cluster.Route{
			{Name: "all", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}, {CIDR: netip.MustParsePrefix("::/0")}}},
			{Name: "payments", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.11")}, NamespaceSelector: cluster.Selector{MatchLabels: map[string]string{"team": "checkout"}}},
		},
		Namespaces: []cluster.Namespace{{Name: "sallyport", Labels: map[string]string{"team": "network"}}, {Name: "shop", Labels: map[string]string{"team": "checkout"}}},
		Nodes:      []cluster.Node{{Name: "n1", Addrs: addrs("192.0.2.1", "2001:db8::1"), PodCIDRs: prefixes("10.244.1.0/24")}},
		Internal:   prefixes("10.96.0.0/12"),
	}
	allowed, err := Read(view, "all", "sallyport")
	if err != nil {
		t.Fatal(err)
	}
	byName := Allowed{Hosts: []Host{{Name: "rebound.example"}}, Forbidden: allowed.Forbidden}
	for _, addr := range addrs("192.0.2.1", "2001:db8::1", "10.244.1.7", "10.96.0.1", "192.0.2.10", "192.0.2.11",
		"127.0.0.1", "0.0.0.0", "0.1.2.3", "::", "::1", "::ffff:127.0.0.1", "::7f00:1",
		"169.254.169.254", "fe80::1", "224.0.0.1", "ff02::1", "255.255.255.255", "100.100.100.200", "168.63.129.16", "192.0.0.192",
		"fd00:ec2::254", "fd20:ce::254", "64:ff9b::169.254.169.254", "64:ff9b::7f00:1") {
		if got, refusal := allowed.FilterAddrs(Target{Addr: addr.Unmap(), Port: 443}, []netip.Addr{addr}); refusal == nil {
			t.Errorf("%s is reached, as %v", addr, got)
		}
		if got, refusal := byName.FilterAddrs(Target{Name: "rebound.example", Port: 443}, []netip.Addr{addr}); refusal == nil {
			t.Errorf("%s is reached by a name, as %v", addr, got)
		}
	}
	for _, addr := range addrs("203.0.113.5", "2001:db8:5::5", "10.245.0.1", "192.0.2.2") {
		if _, refusal := allowed.FilterAddrs(Target{Addr: addr, Port: 443}, []netip.Addr{addr}); refusal != nil {
			t.Errorf("%s: %v", addr, refusal)
		}
	}
	for pod, guarded := range map[netip.Addr]bool{
		netip.MustParseAddr("10.244.1.7"): true, netip.MustParseAddr("192.0.2.1"): true, // on its node's network
		netip.MustParseAddr("10.245.0.1"): false, netip.MustParseAddr("2001:db8:244::7"): false,
	} {
		if err := allowed.CheckPodCIDRs([]netip.Addr{netip.MustParseAddr("10.244.1.7"), pod}); (err == nil) != guarded {
			t.Errorf("a pod that has %s: %v", pod, err)
		}
	}
	for _, c := range []struct{ route, namespace, says string }{
		{"payment", "shop", "there is no EgressRoute payment: create it"},
		{"payments", "sallyport", "EgressRoute payments does not allow namespace sallyport"},
		{"payments", "unknown", "does not allow namespace unknown"},
		{"payments", "shop", ""}, {"payments", "", ""},
	} {
		_, err := Read(view, c.route, c.namespace)
		if (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("route %s in %q: %v, want %q", c.route, c.namespace, err, c.says)
		}
	}
}
