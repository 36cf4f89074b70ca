package check

import (
	"bytes"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/hosttest"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/priority"
)

const testZone = 51

func conflicts(t *testing.T) (*Conflicts, *bytes.Buffer) {
	t.Helper()
	netns.Test(t)
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	cfg := tunnel.DefaultConfig()
	applier, err := vxlan.New(cfg, logger)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { applier.Close() })
	return NewConflicts(cfg.Marks, testZone, applier, logger), &log
}

func TestTheDoctorsScanLeavesTheCPUToTheElection(t *testing.T) {
	if !hosttest.InChild(t) {
		return
	}
	c, _ := conflicts(t)
	hosttest.Sh(t, "ip route add blackhole 198.18.0.0/24 table "+strconv.Itoa(tunnel.DefaultConfig().TableBase+1))
	if why, raised := priority.Raise(priority.Nice); !raised {
		t.Skip(why)
	}
	var niceness []int32
	c.log = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if attr, err := unix.SchedGetAttr(0, 0); err == nil {
			niceness = append(niceness, attr.Nice)
		}
		return a
	}}))
	c.scanAtDefaultPriority(t.Context())
	if len(niceness) == 0 || niceness[0] != 0 {
		t.Errorf("the scan logs its clash at nice %v", niceness)
	}
}

func TestConflictsAreNamedLoggedOnceAndGoAway(t *testing.T) {
	c, log := conflicts(t)
	c.scan(t.Context())
	if got := c.Problems(); len(got) != 0 || log.Len() != 0 {
		t.Fatalf("on a host of our own: %v, %s", got, log)
	}
	hosttest.Sh(t, `nft 'table inet theirs {
		chain c { type filter hook prerouting priority mangle
			meta mark set meta mark | 0x100
		}
		chain z { type filter hook prerouting priority raw
			iif "lo" ct zone set 51
			iif "lo" ct zone set 52
		}
		chain clear { type filter hook prerouting priority mangle
			meta mark set meta mark | 0xffffe0ff
		}
		}'
		ip rule add pref 200 fwmark 0x100/0x100 lookup 4242`)
	want := []string{
		"nftables table inet theirs, chain c: --mark-mask: ",
		"nftables table inet theirs, chain z: --conntrack-zone: ",
		"ip rule 200: fwmark 0x100/0x100 lookup 4242: --mark-mask: ",
	}
	for range 2 { // the second look finds nothing new to log
		c.scan(t.Context())
		got := c.Problems()
		if len(got) != len(want) {
			t.Errorf("%d clashes, want %d: %v", len(got), len(want), got)
		}
		for _, w := range want {
			n := 0
			for _, p := range got {
				if strings.HasPrefix(p.String(), w) {
					n++
				}
			}
			if n != 1 {
				t.Errorf("%d clashes begin with %q: %v", n, w, got)
			}
		}
		if n := strings.Count(log.String(), "level=WARN"); n != len(want) {
			t.Errorf("%d warnings, want %d: %s", n, len(want), log)
		}
	}
	hosttest.Sh(t, "nft flush ruleset; ip rule del pref 200")
	c.scan(t.Context())
	if got := c.Problems(); len(got) != 0 {
		t.Errorf("named after they are gone: %v", got)
	}
}

func TestARuleThatWritesOnlyTheCTMarkIsANote(t *testing.T) {
	c, log := conflicts(t)
	hosttest.Sh(t, `nft 'table inet published { chain port { ct mark set meta mark | 0x1000; }; }'`)
	c.scan(t.Context())
	var s status.Status
	c.Describe(&s, cluster.Plan{})
	if len(c.Problems()) != 0 || log.Len() != 0 || len(s.Notes) != 1 || !c.HidesLeaks() {
		t.Errorf("problems %v, notes %v, may hide leaks: %t, log: %s", c.Problems(), s.Notes, c.HidesLeaks(), log)
	}
}

func TestConnectionsOfOthersInOurZone(t *testing.T) {
	tuple := func(protocol uint8) conntrack.Tuple {
		return conntrack.Tuple{Src: netip.MustParseAddr("10.0.0.1"), Dst: netip.MustParseAddr("10.0.0.2"), Protocol: protocol}
	}
	put := func(to conntrack.Tuple, zone uint16, mark uint32) {
		err := conntrack.Insert(conntrack.Entry{Original: to, Reply: to.Inverse(), Zone: zone, Mark: mark, Timeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
	}
	insert := func(zone uint16, mark uint32, port uint16) {
		to := tuple(unix.IPPROTO_UDP)
		to.SrcPort, to.DstPort = port, 53
		put(to, zone, mark)
	}
	t.Run("ours", func(t *testing.T) {
		c, _ := conflicts(t)
		insert(testZone, c.marks.Value(1)|7<<16, 1)
		insert(testZone+1, 0, 2)
		insert(0, 0, 3)
		ping := tuple(unix.IPPROTO_ICMP) // to the VIP itself
		ping.ICMPType, ping.ICMPID = 8, 1
		put(ping, testZone, 0)
		ping.Src, ping.Dst = netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("2001:db8::2")
		ping.Protocol, ping.ICMPType = unix.IPPROTO_ICMPV6, 128
		put(ping, testZone, 0)
		c.scan(t.Context())
		if got := c.Problems(); len(got) != 0 {
			t.Errorf("named in vain: %v", got)
		}
	})
	t.Run("theirs", func(t *testing.T) {
		c, _ := conflicts(t)
		insert(testZone, 0, 1)
		insert(testZone, 0x2, 2)
		c.scan(t.Context())
		got := c.Problems()
		if len(got) != 1 || got[0].Field != "--conntrack-zone" || !strings.Contains(got[0].Message, "zone 51 had 2 entries") {
			t.Errorf("got %v", got)
		}
	})
}

func TestAFailedScanKeepsTheConflictsOfTheOneBefore(t *testing.T) {
	c, _ := conflicts(t)
	hosttest.Sh(t, "ip6tables-legacy -t mangle -A PREROUTING -j MARK --set-xmark 0x100/0x100")
	if c.scan(t.Context()); len(c.Problems()) != 1 {
		t.Fatalf("a rule of ip6tables-legacy: %v", c.Problems())
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ip6tables-legacy-save"), []byte("#!/bin/sh\nexit 1\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	if c.scan(t.Context()); len(c.Problems()) == 0 {
		t.Error("the failed scan has removed the clash")
	}
}

func TestRulesThatHideLeaksFromEvents(t *testing.T) {
	c, _ := conflicts(t)
	for _, step := range []struct {
		rule     string
		hides    bool
		problems int
	}{
		{"meta l4proto tcp ct event set assured,destroy", true, 0},
		{"ct mark set 0", true, 0}, // a note
		{"meta mark set 0", true, 1},
		{"meta mark set meta mark | 0x4000", false, 0},
	} {
		hosttest.Sh(t, "nft 'table ip theirs; flush table ip theirs; table ip theirs { chain c { "+step.rule+"; }; }'")
		if c.scan(t.Context()); c.HidesLeaks() != step.hides || len(c.Problems()) != step.problems {
			t.Errorf("%s: hides leaks: %t, with the problems %v", step.rule, c.HidesLeaks(), c.Problems())
		}
	}
}

func TestARuleIsJudgedByTheValuesThatItCanWrite(t *testing.T) {
	const rawChain = "-t raw -N theirs; $0 -t raw -A OUTPUT -j theirs; $0 -t raw -A theirs -j MARK --set-mark "
	for _, row := range []struct {
		rules    string
		conflict bool
	}{
		{"-t mangle -A PREROUTING -j MARK --set-mark 0x200", false}, // as for Cilium's proxies
		{"-A OUTPUT -j MARK --set-xmark 0xc00/0xf00", false},
		{"-t mangle -A PREROUTING -p tcp -j TPROXY --on-port 1 --tproxy-mark 0x200", false},
		{"-t mangle -A PREROUTING -j MARK --set-mark 0x1000", true},
		{"-t mangle -A PREROUTING -j MARK --set-xmark 0x201/0x1", true}, // flips 0x200
		{"-t mangle -A PREROUTING -j MARK --set-mark 0x200; $0 -t mangle -A PREROUTING -j MARK --set-mark 0x2", true},
		{rawChain + "0x3000000", false}, // as in Calico's eBPF data plane
		{rawChain + "0x3000001", true},
		{rawChain + "0x3000000; $0 -t raw -A PREROUTING -g theirs", true},
	} {
		for _, program := range []string{"iptables-nft", "iptables-legacy"} {
			script := strings.ReplaceAll("$0 "+row.rules, "$0", program)
			t.Run(script, func(t *testing.T) { judge(t, script, row.conflict) })
		}
	}
	for statement, conflict := range map[string]bool{
		"meta mark set 0x200":                     false,
		"meta mark set ct mark | 0x200":           false,
		"meta mark set ct mark ^ 0x200":           true,
		"meta mark set 0x200 meta mark set 0x1":   true,
		"meta mark set meta mark & 0xff00 | 0xc0": true,
	} {
		t.Run(statement, func(t *testing.T) { judge(t, "nft 'table ip theirs { chain c { "+statement+"; }; }'", conflict) })
	}
}

// judge checks the verdict on a script's rules, under the mask that nodes with Cilium have.
func judge(t *testing.T, script string, conflict bool) {
	c, _ := conflicts(t)
	c.marks.Mask = 0xf1f
	hosttest.Sh(t, script)
	if c.scan(t.Context()); (len(c.Problems()) > 0) != conflict || c.HidesLeaks() != conflict {
		t.Errorf("hides leaks: %t, with the problems %v", c.HidesLeaks(), c.Problems())
	}
}
