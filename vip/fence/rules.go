package fence

import (
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/google/nftables"
	"sigs.k8s.io/knftables"

	"github.com/sallyport/sallyport/vip/layer2"
)

// TableName is the name of all tables of the fence.
const TableName = "sally_fence"

const (
	fenced = "fenced" // the counter
	held   = "held"   // the set of addresses that are let through, each with a timeout
	vips   = "vips"   // the set of addresses that move
)

// table is one of the fence's, and what its rules call the parts of a renewal.
type table struct {
	family knftables.Family
	number nftables.TableFamily // the same
	of     *layer2.Family
	addr   string // whose fence is renewed
	rung   string // for how long
	then   string // what becomes of the renewal
	// lossy is a way on which renewals may be lost: one that keeps open opens as well.
	lossy   bool
	silence func(*knftables.Transaction, table) // what is not held
}

var (
	arpTable  = table{knftables.ARPFamily, nftables.TableFamilyARP, layer2.IPv4, "arp saddr ip", "arp operation", "drop", true, silenceARP}
	ipv4Table = table{knftables.IPv4Family, nftables.TableFamilyIPv4, layer2.IPv4, "ip daddr", "ip id", "drop", false, silencePackets}
	ipv6Table = table{knftables.IPv6Family, nftables.TableFamilyIPv6, layer2.IPv6, "ip6 daddr", "ip6 flowlabel", "drop", false, silencePackets}
	// guardTable takes the ARP frame of a renewal on its way to arpTable: one frame renews both, this set first.
	guardTable = table{knftables.NetDevFamily, nftables.TableFamilyNetdev, layer2.IPv4, "arp saddr ip", "arp operation", "", false, nil}

	tables = []table{arpTable, ipv4Table, ipv6Table, guardTable}
)

func (t table) kernel() *nftables.Table { return &nftables.Table{Name: TableName, Family: t.number} }

// replace makes the table anew, with nothing held and without rules. Room is for how many addresses.
func (t table) replace(tx *knftables.Transaction, room int, addrs []netip.Addr, longest time.Duration) {
	table := &knftables.Table{Family: t.family, Name: TableName}
	tx.Add(table)
	tx.Delete(table)
	tx.Add(table)
	tx.Add(&knftables.Counter{Family: t.family, Table: TableName, Name: fenced})
	tx.Add(&knftables.Set{
		Family: t.family, Table: TableName, Name: vips, Type: t.of.Set,
		// Every packet is looked up in it; a set of known size gets the kernel's fastest hash.
		Size: knftables.PtrTo(uint64(max(1, room))),
	})
	tx.Add(&knftables.Set{
		Family: t.family, Table: TableName, Name: held, Type: t.of.Set,
		Flags: []knftables.SetFlag{knftables.DynamicFlag, knftables.TimeoutFlag},
		// What has expired takes room until the kernel collects it. More room is not free: the kernel makes two buckets
		// for each place, and walks through all of them whenever the agent looks.
		Size: knftables.PtrTo(uint64(min(1024*max(1, room), 65535))),
		// Without a timeout of the set's own, an element added without one would stay forever.
		Timeout: knftables.PtrTo(max(longest, time.Second).Round(time.Second)),
	})
	for _, a := range slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare) {
		tx.Add(&knftables.Element{Family: t.family, Table: TableName, Set: vips, Key: []string{a.String()}})
	}
}

// ladder has a rule for each number that a renewal may have.
func (t table) ladder(tx *knftables.Transaction, rungs []time.Duration) {
	t.chain(tx, "ladder", "", 0)
	t.rule(tx, "ladder", t.rung, firstRung-1, "delete @held {", t.addr, "}", t.then)
	for i, d := range rungs {
		keep, open := number(rungs, i, false), number(rungs, i, true)
		update := knftables.Concat("update @held {", t.addr, "timeout", strconv.FormatInt(d.Milliseconds(), 10)+"ms }", t.then)
		if t.lossy {
			t.rule(tx, "ladder", t.rung, "{", keep, ",", open, "}", update)
			continue
		}
		t.rule(tx, "ladder", t.rung, keep, t.addr, "@held", update)
		t.rule(tx, "ladder", t.rung, open, update)
	}
}

// silenceARP is for ARP of what is not held. Renewals are frames that this host sends to itself through lo. What one of
// them opens late the guard stops.
func silenceARP(tx *knftables.Transaction, t table) {
	t.chain(tx, "input", knftables.InputHook, -10) // before an arptables that takes no strange operations
	t.rule(tx, "input", `iifname "lo" arp operation >=`, firstRung-1, "arp saddr ip @vips goto ladder")
	t.chain(tx, "output", knftables.OutputHook, 0)
	t.rule(tx, "output", "arp saddr ip @vips arp saddr ip != @held counter name fenced drop")
}

// silencePackets is for packets to and from what is not held. In IPv6 these are all there is: whatever a host says of an address,
// answers, questions and announcements, comes from that address (RFC 4861, sections 7.2.2 and 7.2.4).
//
// Renewals are packets through lo from the loopback address to the VIP, of a protocol number nobody uses, and never leave the
// output hook. Only root can send such. Were it the other way round, kube-proxy would drop those that no rung took
// (KUBE-FIREWALL, what comes to 127.0.0.0/8 from elsewhere), which to their sender looks as if one had.
func silencePackets(tx *knftables.Transaction, t table) {
	ip, renewal := t.of.IP, "ip saddr 127.0.0.1 ip protocol"
	if t.of == layer2.IPv6 {
		renewal = "ip6 saddr ::1 ip6 nexthdr"
	}
	renewal = knftables.Concat(renewal, renewProtocol, ip, "daddr @vips")
	// Before everything of ours, which begins at -301.
	t.chain(tx, "renew", knftables.OutputHook, -310)
	t.rule(tx, "renew", renewal, "goto ladder")
	t.chain(tx, "prerouting", knftables.PreroutingHook, -310)
	t.rule(tx, "prerouting", renewal, "drop") // no rung took it, which its sender has learnt
	t.rule(tx, "prerouting", ip, "daddr @vips", ip, "daddr != @held fib daddr type local counter name fenced drop")
	// Behind NAT at 100: what was translated before the fence closed, and what this
	// host itself sends from the address.
	t.chain(tx, "postrouting", knftables.PostroutingHook, 110)
	t.rule(tx, "postrouting", ip, "saddr @vips", ip, "saddr != @held counter name fenced drop")
}

func (t table) chain(tx *knftables.Transaction, name string, hook knftables.BaseChainHook, priority int) {
	chain := &knftables.Chain{Family: t.family, Table: TableName, Name: name}
	if hook != "" {
		chain.Type = knftables.PtrTo(knftables.FilterType)
		chain.Hook = knftables.PtrTo(hook)
		chain.Priority = knftables.PtrTo(knftables.BaseChainPriority(strconv.Itoa(priority)))
	}
	tx.Add(chain)
}

func (t table) rule(tx *knftables.Transaction, chain string, parts ...any) {
	tx.Add(&knftables.Rule{Family: t.family, Table: TableName, Chain: chain, Rule: knftables.Concat(parts...)})
}
