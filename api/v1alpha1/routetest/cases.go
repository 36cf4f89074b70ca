// Package routetest has valid and invalid EgressRoutes. The validation of package v1alpha1 and that of the CRD in an
// API server must agree on each of them.
package routetest

import (
	"fmt"
	"strings"
)

// Case is one route.
type Case struct {
	Name string
	// Wrong is a part of the error that Validate must return. It is empty for a valid route.
	Wrong string
	// OursOnly marks a mistake that only Validate finds. The CRD cannot check label syntax: a
	// LabelSelector's strings have no bounds, and a rule over them exceeds the cost budget
	// by a factor of 100.
	OursOnly bool

	// The fields of the spec; "" takes the valid one, "-" leaves the field out.
	vip, vips, namespaces, pods, destinations string
	failClosed, exclusive, callbacks, limits  string // left out by default
}

// Manifest is the route in YAML.
func (c Case) Manifest() string {
	var b strings.Builder
	b.WriteString("apiVersion: sallyport.dev/v1alpha1\nkind: EgressRoute\nmetadata: {name: payments}\nspec:\n")
	for _, f := range []struct{ name, value, valid string }{
		{"vip", c.vip, "192.0.2.10"},
		{"vips", c.vips, "-"},
		{"namespaceSelector", c.namespaces, "{matchLabels: {team: checkout}}"},
		{"podSelector", c.pods, "-"},
		{"destinations", c.destinations, "[{cidr: 203.0.113.0/24}]"},
		{"failClosed", c.failClosed, "-"},
		{"exclusive", c.exclusive, "-"},
		{"callbacks", c.callbacks, "-"},
		{"limits", c.limits, "-"},
	} {
		value := f.value
		if value == "" {
			value = f.valid
		}
		if value != "-" {
			fmt.Fprintf(&b, "  %s: %s\n", f.name, value)
		}
	}
	return b.String()
}

func many(n int, format string) string {
	var all []string
	for i := range n {
		all = append(all, fmt.Sprintf(format, i/256, i%256))
	}
	return "[" + strings.Join(all, ", ") + "]"
}

// Cases returns the routes with which both Validate and the CRD are tested.
func Cases() []Case {
	return []Case{
		{Name: "valid"},
		{Name: "everything", pods: "{matchLabels: {app: pay}}",
			destinations: "[{cidr: 203.0.113.0/24, except: [203.0.113.9/32], ports: [{protocol: TCP, port: 443, endPort: 444}, {protocol: UDP}]}]"},
		{Name: "every namespace", namespaces: "{}"},
		{Name: "every pod", pods: "{}"},
		{Name: "whole internet", destinations: "[{cidr: 0.0.0.0/0}]"},
		{Name: "one port range", destinations: "[{cidr: 203.0.113.0/24, ports: [{port: 443, endPort: 443}]}]"},
		{Name: "last port", destinations: "[{cidr: 203.0.113.0/24, ports: [{port: 65535}]}]"},
		{Name: "same cidr, other ports", destinations: "[{cidr: 203.0.113.0/24, ports: [{port: 443}]}, {cidr: 203.0.113.0/24, ports: [{port: 80}]}]"},
		{Name: "most destinations", destinations: many(512, "{cidr: 10.%d.%d.0/24}")},

		{Name: "largest route", destinations: largest(), callbacks: callbacks(), namespaces: "{matchExpressions: [{key: team, operator: In, values: " + many(256, "v%d.%d") + "}]}"},

		{Name: "lowest limits", limits: "{bandwidth: 1M, connectionsPerPod: 1}"},
		{Name: "highest bandwidth", limits: "{bandwidth: 100G}"},
		{Name: "empty limits", limits: "{}"},
		{Name: "bandwidth too high", limits: "{bandwidth: 101G}", Wrong: "from 1M to 100G"},
		{Name: "bandwidth of zero", limits: "{bandwidth: 0M}", Wrong: "from 1M to 100G"},
		{Name: "empty bandwidth", limits: "{bandwidth: ''}", Wrong: "from 1M to 100G"},
		{Name: "bandwidth in bytes", limits: "{bandwidth: 30MB}", Wrong: "bits per second"},
		{Name: "no connections", limits: "{connectionsPerPod: 0}", Wrong: "at least 1"},

		{Name: "fail open", failClosed: "false", exclusive: "false"},
		{Name: "exclusive", exclusive: "true"},
		{Name: "exclusive and fail closed", failClosed: "true", exclusive: "true"},
		{Name: "exclusive and fail open", failClosed: "false", exclusive: "true", Wrong: "remove failClosed: false"},

		{Name: "no vip", vip: "-", Wrong: "spec.vip: Required"},
		{Name: "empty vip", vip: `""`, Wrong: "spec.vip: Required"},
		{Name: "IPv6 vip", vip: `"2001:db8::1"`},
		{Name: "IPv6 vip as people type it", vip: `"2001:0DB8:0:0:0:0:0:1"`},
		{Name: "IPv4 in IPv6 vip", vip: `"::ffff:192.0.2.1"`, Wrong: "write 192.0.2.1"},
		{Name: "vip in brackets", vip: `"[2001:db8::1]"`, Wrong: "without brackets"},
		{Name: "vip with zone", vip: `"fe80::1%eth0"`, Wrong: "neither loopback nor link-local"},
		{Name: "vips of both families", vip: "-", vips: `[192.0.2.10, "2001:db8::1"]`},
		{Name: "vips, IPv6 first", vip: "-", vips: `["2001:db8::1", 192.0.2.10]`},
		{Name: "one of vips", vip: "-", vips: `["2001:db8::1"]`},
		{Name: "vip and vips", vips: `["2001:db8::1"]`, Wrong: "remove vip"},
		{Name: "no vips", vip: "-", vips: "[]", Wrong: "spec.vips: Required"},
		{Name: "vips of one family", vip: "-", vips: "[192.0.2.10, 192.0.2.11]"},
		{Name: "most vips", vip: "-", vips: pool(16)},
		{Name: "too many vips", vip: "-", vips: pool(17), Wrong: "at most 16"},
		{Name: "a repeat in vips", vip: "-", vips: "[192.0.2.10, 192.0.2.11, 192.0.2.10]", Wrong: "must not repeat an address"},
		{Name: "a repeat in another spelling", vip: "-", vips: `["2001:db8::1", "2001:0DB8:0::1"]`, Wrong: "must not repeat an address"},
		{Name: "a range in vips", vip: "-", vips: "[192.0.2.16-192.0.2.18]", Wrong: "list each address"},
		{Name: "malformed in vips", vip: "-", vips: "[192.0.2.10, x]", Wrong: "spec.vips[1]"},
		{Name: "loopback in vips", vip: "-", vips: `[192.0.2.10, "::1"]`, Wrong: "neither loopback"},
		{Name: "vip with prefix length", vip: "192.0.2.10/32", Wrong: "without a prefix length"},
		{Name: "vip out of range", vip: "192.0.2.256", Wrong: "numbers from 0 to 255"},
		{Name: "vip with leading zero", vip: "192.0.2.010", Wrong: "not an IP address"},
		{Name: "vip with space", vip: `"192.0.2.10 "`, Wrong: "not an IP address"},
		{Name: "loopback vip", vip: "127.0.0.1", Wrong: "neither loopback"},
		{Name: "multicast vip", vip: "224.0.0.18", Wrong: "unicast"},
		{Name: "unspecified vip", vip: "0.0.0.0", Wrong: "unicast"},
		{Name: "link-local vip", vip: "169.254.1.1", Wrong: "link-local"},
		{Name: "broadcast vip", vip: "255.255.255.255", Wrong: "unicast"},

		{Name: "no namespaceSelector", namespaces: "-", Wrong: "{} for every namespace"},
		{Name: "null namespaceSelector", namespaces: "null", Wrong: "{} for every namespace"},
		{Name: "In", namespaces: "{matchExpressions: [{key: team, operator: In, values: [a]}]}"},
		{Name: "Exists", namespaces: "{matchExpressions: [{key: team, operator: Exists}]}"},
		{Name: "In without values", namespaces: "{matchExpressions: [{key: team, operator: In}]}", Wrong: "must be specified"},
		{Name: "Exists with values", namespaces: "{matchExpressions: [{key: team, operator: Exists, values: [a]}]}", Wrong: "may not be specified"},
		{Name: "unknown operator", namespaces: "{matchExpressions: [{key: team, operator: Gt, values: [a]}]}", Wrong: "not a valid selector operator"},
		{Name: "podSelector In without values", pods: "{matchExpressions: [{key: app, operator: In}]}", Wrong: "must be specified"},
		{Name: "bad label key", namespaces: `{matchLabels: {"a b": c}}`, Wrong: "spec.namespaceSelector.matchLabels", OursOnly: true},
		{Name: "bad label value", namespaces: `{matchLabels: {team: "a b"}}`, Wrong: "spec.namespaceSelector.matchLabels", OursOnly: true},
		{Name: "bad expression key", namespaces: `{matchExpressions: [{key: "-x", operator: Exists}]}`, Wrong: "spec.namespaceSelector.matchExpressions[0].key", OursOnly: true},
		{Name: "bad expression value", pods: `{matchExpressions: [{key: app, operator: In, values: ["a b"]}]}`, Wrong: "spec.podSelector.matchExpressions[0].values", OursOnly: true},

		{Name: "callbacks", callbacks: `[{from: [198.51.100.0/24, "2001:db8:7::/48"], ports: [{port: 443}, {protocol: UDP, port: 5000, endPort: 5009}]}]`},
		{Name: "callbacks alone", destinations: "-", callbacks: "[{from: [198.51.100.0/24], ports: [{port: 443}]}]"},
		{Name: "empty callbacks", callbacks: "[]", Wrong: "callbacks: Required"},
		{Name: "callers unsaid", callbacks: "[{ports: [{port: 443}]}]", Wrong: "callbacks[0].from: Required"},
		{Name: "caller that is none", callbacks: "[{from: [bank], ports: [{port: 443}]}]", Wrong: "callbacks[0].from[0]"},
		{Name: "callbacks without ports", callbacks: "[{from: [198.51.100.0/24]}]", Wrong: "callbacks[0].ports: Required"},
		{Name: "callback to port 0", callbacks: "[{from: [198.51.100.0/24], ports: [{port: 0}]}]", Wrong: "between 1 and 65535"},
		{Name: "too many callers", callbacks: "[{from: " + many(65, "10.%d.%d.0/24") + ", ports: [{port: 443}]}]", Wrong: "at most 64"},

		{Name: "no destinations", destinations: "-", Wrong: "at least one"},
		{Name: "empty destinations", destinations: "[]", Wrong: "at least one"},
		{Name: "too many destinations", destinations: many(513, "{cidr: 10.%d.%d.0/24}"), Wrong: "at most 512"},
		{Name: "no cidr", destinations: "[{ports: [{port: 443}]}]", Wrong: "destinations[0].cidr: Required"},
		{Name: "malformed cidr", destinations: "[{cidr: 203.0.113/24}]", Wrong: "not a CIDR"},
		{Name: "address for cidr", destinations: "[{cidr: 203.0.113.9}]", Wrong: "write 203.0.113.9/32"},
		{Name: "host bits", destinations: "[{cidr: 203.0.113.7/24}]", Wrong: "write 203.0.113.0/24"},
		{Name: "prefix too long", destinations: "[{cidr: 203.0.113.0/33}]", Wrong: "not a CIDR"},
		{Name: "prefix with zero", destinations: "[{cidr: 203.0.113.0/024}]", Wrong: "not a CIDR"},
		{Name: "IPv6 cidr", destinations: `[{cidr: "2001:db8::/32", except: ["2001:db8:1::/48"]}, {cidr: "::/0"}]`},
		{Name: "IPv6 cidr as people type it", destinations: `[{cidr: "2001:0DB8:0::/32"}]`},
		{Name: "IPv6 address for cidr", destinations: `[{cidr: "2001:db8::9"}]`, Wrong: "write 2001:db8::9/128"},
		{Name: "IPv6 host bits", destinations: `[{cidr: "2001:db8::7/32"}]`, Wrong: "write 2001:db8::/32"},
		{Name: "IPv4 in IPv6 cidr", destinations: `[{cidr: "::ffff:203.0.113.0/120"}]`, Wrong: "IPv4 CIDR in IPv6 notation"},
		{Name: "host", destinations: `[{host: api.partner.example}, {host: "*.pay.example", ports: [{port: 443}]}, {host: my_api.partner.example}, {cidr: 203.0.113.0/24}]`},
		{Name: "most hosts", destinations: many(512, "{host: h%d-%d."+strings.Repeat("partner.", 29)+"example}")},
		{Name: "host and cidr", destinations: "[{host: api.partner.example, cidr: 203.0.113.0/24}]", Wrong: "host is also set"},
		{Name: "host with except", destinations: "[{host: api.partner.example, except: [203.0.113.9/32]}]", Wrong: "except: Forbidden"},
		{Name: "host with a dot at its end", destinations: "[{host: api.partner.example.}]", Wrong: "has a trailing dot: write api.partner.example"},
		{Name: "URL for host", destinations: "[{host: 'https://api.partner.example/v1'}]", Wrong: "is a URL, not a hostname: write api.partner.example"},
		{Name: "host with port", destinations: "[{host: 'api.partner.example:443'}]", Wrong: "write host: api.partner.example, and ports: [{port: 443}]"},
		{Name: "host in upper case", destinations: "[{host: API.partner.example}]", Wrong: "write api.partner.example"},
		{Name: "host in another alphabet", destinations: "[{host: api.bücher.example}]", Wrong: "write api.xn--bcher-kva.example"},
		{Name: "address for host", destinations: "[{host: 203.0.113.5}]", Wrong: "write cidr: 203.0.113.5/32"},
		{Name: "range for host", destinations: "[{host: 203.0.113.0/24}]", Wrong: "write cidr: 203.0.113.0/24"},
		{Name: "IPv6 address for host", destinations: "[{host: '2001:db8::9'}]", Wrong: "write cidr: 2001:db8::9/128"},
		{Name: "wildcard too wide", destinations: "[{host: '*.com'}]", Wrong: "a whole top-level domain"},
		{Name: "wildcard within", destinations: "[{host: 'api.*.example'}]", Wrong: "a wildcard stands for whole labels"},
		{Name: "wildcard of any depth", destinations: "[{host: '**.partner.example'}]"},
		{Name: "wildcard of any depth too wide", destinations: "[{host: '**.com'}]", Wrong: "a whole top-level domain"},
		{Name: "a hostname as cidr", destinations: "[{cidr: api.partner.example}]", Wrong: "write host in place of cidr"},
		{Name: "three stars", destinations: "[{host: '***.partner.example'}]", Wrong: "write **.partner.example"},
		{Name: "part of a label", destinations: "[{host: '*api.partner.example'}]", Wrong: "a wildcard stands for whole labels"},
		{Name: "Squid's leading dot", destinations: "[{host: '.partner.example'}]", Wrong: "write **.partner.example"},
		{Name: "two wildcards", destinations: "[{host: '*.*.partner.example'}]", Wrong: "write **.partner.example"},
		{Name: "short host", destinations: "[{host: partner}]", Wrong: "not a fully qualified hostname"},
		{Name: "long label in host", destinations: "[{host: " + strings.Repeat("a", 64) + ".example}]", Wrong: "not a fully qualified hostname"},
		{Name: "long host", destinations: "[{host: " + strings.Repeat("partner.", 32) + "example}]", Wrong: "not a fully qualified hostname"},
		{Name: "same host twice", destinations: "[{host: api.partner.example}, {host: api.partner.example}]"},
		{Name: "same destination twice", destinations: "[{cidr: 203.0.113.0/24, ports: [{port: 1}]}, {cidr: 203.0.113.0/24, ports: [{protocol: TCP, port: 1}]}]"},

		{Name: "except outside", destinations: "[{cidr: 203.0.113.0/24, except: [198.51.100.0/25]}]", Wrong: "not inside 203.0.113.0/24"},
		{Name: "except larger", destinations: "[{cidr: 203.0.113.0/24, except: [203.0.0.0/16]}]", Wrong: "not inside 203.0.113.0/24"},
		{Name: "except everything", destinations: "[{cidr: 203.0.113.0/24, except: [203.0.113.0/24]}]", Wrong: "remove the destination"},
		{Name: "except IPv6", destinations: `[{cidr: 203.0.113.0/24, except: ["2001:db8::/32"]}]`, Wrong: "not inside 203.0.113.0/24"},
		{Name: "except host bits", destinations: "[{cidr: 203.0.113.0/24, except: [203.0.113.9/31]}]", Wrong: "write 203.0.113.8/31"},
		{Name: "except malformed", destinations: "[{cidr: 203.0.113.0/24, except: [x]}]", Wrong: "except[0]"},
		{Name: "except empty", destinations: `[{cidr: 203.0.113.0/24, except: [""]}]`, Wrong: "except[0]: Required"},
		{Name: "too many except", destinations: "[{cidr: 0.0.0.0/0, except: " + many(65, "10.%d.%d.0/24") + "}]", Wrong: "at most 64"},

		{Name: "port 0", destinations: "[{cidr: 203.0.113.0/24, ports: [{port: 0}]}]", Wrong: "between 1 and 65535"},
		{Name: "port 65536", destinations: "[{cidr: 203.0.113.0/24, ports: [{port: 65536}]}]", Wrong: "between 1 and 65535"},
		{Name: "endPort 65536", destinations: "[{cidr: 203.0.113.0/24, ports: [{port: 1, endPort: 65536}]}]", Wrong: "between 1 and 65535"},
		{Name: "endPort below port", destinations: "[{cidr: 203.0.113.0/24, ports: [{port: 444, endPort: 443}]}]", Wrong: "exchange the two"},
		{Name: "endPort alone", destinations: "[{cidr: 203.0.113.0/24, ports: [{endPort: 443}]}]", Wrong: "write port too"},
		{Name: "unknown protocol", destinations: "[{cidr: 203.0.113.0/24, ports: [{protocol: ICMP}]}]", Wrong: `supported values: "TCP", "UDP", "SCTP"`},
		{Name: "lower case protocol", destinations: "[{cidr: 203.0.113.0/24, ports: [{protocol: tcp, port: 443}]}]", Wrong: "supported values"},
		{Name: "too many ports", destinations: "[{cidr: 203.0.113.0/24, ports: " + many(33, "{protocol: TCP, port: 1%d%02d}") + "}]", Wrong: "at most 32"},
	}
}

func callbacks() string {
	var all []string
	for range 16 {
		all = append(all, fmt.Sprintf("{from: %s, ports: %s}", many(64, "10.%d.%d.0/24"), many(32, "{protocol: TCP, port: 1%d%02d, endPort: 65535}")))
	}
	return "[" + strings.Join(all, ", ") + "]"
}

// largest is a route at every limit: its rules must stay within the cost that the
// API server allows at run time, too.
func largest() string {
	var all []string
	for i := range 512 { // destinations, of 64 exceptions and 32 ports each
		network := fmt.Sprintf("%d.%d", 10+i/256, i%256)
		all = append(all, fmt.Sprintf("{cidr: %s.0.0/16, except: %s, ports: %s}", network,
			many(64, network+".%d.%d/32"), many(32, "{protocol: TCP, port: 1%d%02d, endPort: 65535}")))
	}
	return "[" + strings.Join(all, ", ") + "]"
}

// pool returns a list of n VIPs.
func pool(n int) string {
	vips := make([]string, n)
	for i := range vips {
		vips[i] = fmt.Sprintf("192.0.2.%d", 10+i)
	}
	return "[" + strings.Join(vips, ", ") + "]"
}
