package nft

import (
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/nftables"
	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/netfilter"
)

func TestWhatOthersWrite(t *testing.T) {
	for _, c := range []struct {
		rule string // of nft, or of iptables-nft when it begins with -
		want netfilter.Writes
	}{
		{"meta mark set 0x1", netfilter.Writes{Mark: allBits}},
		{"meta mark set meta mark | 0x4000", netfilter.Writes{Mark: 0x4000}},
		{"meta mark set meta mark & 0xffff00ff | 0x0200", netfilter.Writes{Mark: 0xff00}},
		{"meta mark set meta mark ^ 0x3", netfilter.Writes{Mark: 0x3}},
		{"ct mark set ct mark | 0x8", netfilter.Writes{ConnMark: 0x8}},
		{"ct mark set meta mark", netfilter.Writes{ConnMark: allBits}},
		{"meta mark set ct mark & 0xff", netfilter.Writes{Mark: allBits}},
		{"meta mark set ip saddr map { 10.0.0.1 : 0x5 }", netfilter.Writes{Mark: allBits}},
		{"meta mark set meta mark map { 0x1 : 0x100 }", netfilter.Writes{Mark: allBits}},
		{"ct mark & 0x100 == 0x100 meta mark set meta mark | 0x20", netfilter.Writes{Mark: 0x20}},
		{"ct event set assured,destroy", netfilter.Writes{SuppressesNewEvents: true}},
		{"ct event set new,destroy", netfilter.Writes{}},
		{"-t raw -A PREROUTING -p tcp -j CT --ctevents assured,destroy", netfilter.Writes{SuppressesNewEvents: true}},
		{"-t raw -A PREROUTING -j CT --ctevents new", netfilter.Writes{}},
		{"ct zone set 51", netfilter.Writes{Zones: []uint16{51}}},
		{"meta mark & 0x100 == 0x100 counter accept", netfilter.Writes{}},
		{"meta priority set 1:2", netfilter.Writes{}},
		{"ct mark != 0 ip saddr 10.0.0.1 drop", netfilter.Writes{}},
		{"-t mangle -A PREROUTING -j MARK --set-xmark 0x400/0xf00", netfilter.Writes{Mark: 0xf00}},
		{"-t mangle -A PREROUTING -j MARK --or-mark 0x2000", netfilter.Writes{Mark: 0x2000}},
		{"-t mangle -A PREROUTING -j CONNMARK --set-xmark 0x1/0x3", netfilter.Writes{ConnMark: 0x3}},
		{"-t mangle -A PREROUTING -j CONNMARK --restore-mark --nfmask 0xf0 --ctmask 0xf", netfilter.Writes{Mark: 0xff}},
		{"-t mangle -A PREROUTING -p tcp -j TPROXY --on-port 1 --tproxy-mark 0x539/0xfff", netfilter.Writes{Mark: 0x539}},
		{"-t raw -A PREROUTING -j CT --zone 7", netfilter.Writes{Zones: []uint16{7}}},
		{"-t mangle -A PREROUTING -m mark --mark 0x1 -j ACCEPT", netfilter.Writes{}},
	} {
		t.Run(c.rule, func(t *testing.T) {
			netns.Test(t)
			script := ""
			if strings.HasPrefix(c.rule, "-") {
				script += "iptables-nft " + c.rule
				table := strings.Fields(c.rule)[1]
				c.want.Where = "nftables table ip " + table + ", chain PREROUTING"
			} else {
				script += "nft 'table inet theirs { chain c { type filter hook prerouting priority raw; }; }'; " +
					"nft 'add rule inet theirs c " + c.rule + "'; " +
					// Ours are left out, whatever they write.
					"nft 'table ip sally_node { chain c { meta mark set 0x1; ct zone set 9; }; }'"
				c.want.Where = "nftables table inet theirs, chain c"
			}
			// Not netns.Run: the test's own thread is in the namespace.
			if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			var want []netfilter.Writes
			if c.want.Mark|c.want.ConnMark != 0 || c.want.Zones != nil || c.want.SuppressesNewEvents {
				want = []netfilter.Writes{c.want}
			}
			got, err := ForeignWrites(0)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// Whoever changes rules while they are read must not hide what others write.
func TestOthersWhileRulesChange(t *testing.T) {
	netns.Test(t)
	var rules strings.Builder
	rules.WriteString("add table inet theirs; add chain inet theirs c;")
	for range 500 { // more than one answer of the kernel's
		rules.WriteString("add rule inet theirs c meta mark set meta mark | 0x4000;")
	}
	if out, err := exec.Command("nft", rules.String()).CombinedOutput(); err != nil {
		t.Fatalf("%v %s", err, out)
	}
	conn, err := nftables.New(nftables.AsLasting()) // of this thread's network namespace
	if err != nil {
		t.Fatal(err)
	}
	for range 50 {
		// Fewer changes than a reading has tries: changes without an end would outlast any reader on a slow machine.
		var changes errgroup.Group
		changes.Go(func() (err error) {
			for i := 0; i < 5 && err == nil; i++ {
				time.Sleep(time.Millisecond)
				busy := &nftables.Table{Family: nftables.TableFamilyIPv6, Name: "busy"}
				conn.AddTable(busy)
				conn.DelTable(busy)
				err = conn.Flush()
			}
			return err
		})
		found, err := ForeignWrites(0)
		if err := errors.Join(err, changes.Wait()); err != nil || len(found) != 1 || found[0].Mark != 0x4000 {
			t.Fatalf("others write %+v, %v", found, err)
		}
	}
	if err := conn.CloseLasting(); err != nil {
		t.Error(err)
	}
}

// The Amazon VPC CNI assigns the whole fwmark in such a chain.
func TestAPreroutingNATChainMayClearBits(t *testing.T) {
	netns.Test(t)
	const rules = `table ip theirs {
		chain a { type nat hook prerouting priority -90; meta mark set ct mark & 0x80; }
		chain b { type nat hook prerouting priority -110; meta mark set ct mark & 0x80; }
		chain c { type filter hook prerouting priority -90; meta mark set ct mark & 0x80; }
		chain d { type nat hook prerouting priority -90; meta mark set ct mark; }
	}`
	if out, err := exec.Command("nft", rules).CombinedOutput(); err != nil {
		t.Fatalf("%v %s", err, out)
	}
	found, err := ForeignWrites(0)
	if err != nil || len(found) != 4 || found[0].Mark != 0x80 || found[1].Mark&found[2].Mark&found[3].Mark != allBits {
		t.Errorf("the chains write %+v: %v", found, err)
	}
}
