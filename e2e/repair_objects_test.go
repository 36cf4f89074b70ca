package e2e

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/vip/layer2"
)

// A listing is a command that prints a host's kernel objects, one on each line. Each damage is a command that harms the
// object of a line that matches. Other lines are only compared.
type listing struct {
	name, command string
	object        string
	damages       []string
}

const (
	routeLine = `^((?:[a-z]+ )?(?:default|[\da-f.:/]+)) (?:.*(table \d+))?`
	ruleLine  = `^(\d+):\s+(.*?)(?: nop| \[detached\])?(?: proto \S+)?$`
	savedLine = `^(\S+)-save -A (.*)`
)

// needsEthernet matches the damages that change nothing on the tunnel device. It has no ARP, and cannot be in a bridge.
var needsEthernet = regexp.MustCompile(`arp off|master otherbr`)

// needsTraffic matches the damages that change nothing on the device of the held VIPs, which is down and carries no packet.
var needsTraffic = regexp.MustCompile(`\$1 down$| mtu |/forwarding`)

var listings = []listing{
	{
		"link", `ip -d -o link | sed -E 's/^[0-9]+: //; s/ (addrgenmode|numtxqueues|link-netns|bridge forward_delay|bridge_slave) .*//'`,
		`^([^@:]+)`, []string{
			"ip link set $1 down", "ip link del $1", "ip link set $1 mtu 1300", "ip link set $1 mtu 9000", "ip link set $1 arp off",
			"echo 0 > /proc/sys/net/ipv4/conf/$1/forwarding",
			// Old kernels rename only a device that is down.
			"ip link set $1 name renamed0 || ip link set $1 down name renamed0", "ip link set $1 master otherbr || true",
		},
	},
	{"MAC", `ip -br link | awk '$3 ~ /:/ {print $1, $3}'`, `^([^@ ]+)`, []string{"ip link set $1 address 02:00:00:00:00:99"}},
	// The kernel itself adds the link-local addresses that lack nodad, and the routes of its own protocol.
	{"address", `ip -o addr | awk '!/ fe80:/ || /nodad/ {print $2, $4}'`, `^(\S+) (\S+)`, []string{"ip addr del $2 dev $1"}},
	{"route", "ip -4 route show table all | grep -v 'proto kernel'", routeLine, []string{"ip -4 route del $1 $2"}},
	{"IPv6 route", "ip -6 route show table all | grep -v 'proto kernel'", routeLine, []string{"ip -6 route del $1 $2"}},
	{"rule", "ip -4 rule", ruleLine, []string{"ip -4 rule del pref $1 $2"}},
	{"IPv6 rule", "ip -6 rule", ruleLine, []string{"ip -6 rule del pref $1 $2"}},
	{"neighbour", "ip neigh show nud permanent; ip neigh show proxy", `^(\S+ dev \S+)`, []string{"ip neigh del $1 || ip neigh del proxy $1"}},
	{"FDB", "bridge fdb | grep ' dst .*permanent'", `^(\S+ dev \S+ dst \S+)`, []string{"bridge fdb del $1"}},
	{"qdisc", "tc qdisc | grep clsact", ` dev (\S+)`, []string{"tc qdisc del dev $1 clsact"}},
	{
		"tc filter", `for dev in $(tc qdisc | awk '/clsact/ {print $5}'); do for hook in ingress egress; do
			tc filter show dev $dev $hook | sed -nE "s/ id [0-9]+//; s/ handle 0x53.. / handle ours /; s/^filter (.* handle .*)/$dev $hook \1/p"; done; done`,
		`^(\S+ \S+) .*?(pref \d+)`, []string{"tc filter del dev $1 $2"},
	},
	// Each setting of a device that differs from the default, with that default. A namespace has no default for neighbours,
	// so other0 stands in. The kernel itself sets -1 where a setting does not apply, and derives unres_qlen.
	{
		"sysctl", `cd /proc/sys/net; grep -r . ipv[46]/conf/default ipv[46]/neigh/other0 ipv[46]/conf ipv[46]/neigh | awk -F '[/:]' '
			{key = $1 $2 $4} !(key in usual) {usual[key] = $5}
			$5 != usual[key] && $5 != -1 && $4 != "mtu" && $4 != "unres_qlen" {print $0, usual[key]}'`,
		`^(\S+):\S+ (\S+)`, []string{"echo $2 > /proc/sys/net/$1"},
	},
	// Each line of the ruleset gets its table, its chain or set, and its position there. The two programs add to iptables' chains
	// in any order. A rule's digest may depend on the index of an interface. The kernel protects the tables that have an owner.
	{
		"nft", `nft -s list ruleset | sed -E '/set (calls |_grace )/,/^\t}/{/elements|^\t\t\t/d}; s/(timeout|expires) [0-9][0-9a-z]*|comment "[0-9a-f]{12}"//g' | awk '
			/^table/ {table = $2 " " $3; owned = sub(/# progname .*/, ""); part = ""; n = 0}
			/^table/ && !owned {print "delete table", table; print "flush table", table}
			/^\t[a-z]/ {part = $2; n = 0}
			/^\t(chain|set|map)/ && !owned {print "flush", $1, table, $2}
			NF && $1 != "}" {print table, part, (table ~ / filter$/ ? 0 : n++), $0}'`,
		`^(?:delete|flush) .*`, []string{"nft $0"},
	},
	{
		"iptables", `for p in iptables-nft ip6tables-nft iptables-legacy ip6tables-legacy; do $p-save -t filter | sed -n "s/^-A/$p-save &/p"; done`,
		savedLine, []string{"$1 -D $2"},
	},
}

// A damage is a shell command that harms one kernel object.
type damage struct {
	command string
	listing string // the name of the listing that has the object
}

// kernelObjects has the damages for each line of a host's listings.
type kernelObjects map[string][]damage

func (w *world) kernelObjects(host string) kernelObjects {
	w.t.Helper()
	const end = "--end--\n"
	var script strings.Builder
	for _, l := range listings {
		script.WriteString("(" + l.command + ") 2>/dev/null; echo " + end)
	}
	out, err := w.Exec(host, "sh", "-c", script.String())
	w.must(err)
	objects := kernelObjects{}
	for i, text := range strings.Split(out, end)[:len(listings)] {
		l := listings[i]
		object := regexp.MustCompile(l.object)
		for line := range strings.Lines(text) {
			line = strings.Join(strings.Fields(line), " ")
			var damages []damage
			if match := object.FindStringSubmatchIndex(line); match != nil {
				for _, template := range l.damages {
					if strings.Contains(line, "link/none") && needsEthernet.MatchString(template) {
						continue
					}
					if strings.HasPrefix(line, layer2.HeldDevice) && needsTraffic.MatchString(template) {
						continue
					}
					damages = append(damages, damage{string(object.ExpandString(nil, template, line, match)), l.name})
				}
			}
			objects[l.name+": "+line] = damages
		}
	}
	programs, err := w.TCXPrograms(host)
	w.must(err)
	for line := range strings.Lines(programs) {
		objects["BPF: "+strings.TrimSpace(line)] = nil
	}
	return objects
}

// without returns the sorted lines that other lacks.
func (o kernelObjects) without(other kernelObjects) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(o)), func(line string) bool {
		_, inBoth := other[line]
		return inBoth
	})
}
