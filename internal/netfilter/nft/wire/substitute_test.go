package wire

import (
	"errors"
	"net"
	"net/netip"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netlink"
)

// unknown is an expression that no kernel has, so the kernel refuses it as it does one that it was built without.
var unknown = custom("sally_none", func(*netlink.Request) {})

func TestTheSubstituteForFIBMatchesTheSamePackets(t *testing.T) {
	netns.Test(t)
	if out, err := exec.Command("sh", "-ec", `ip link add eth0 type veth peer name far; ip link set eth0 up; ip link set far up
		ip addr add 192.0.2.1/24 dev eth0; ip addr add 2001:db8::1/64 dev eth0 nodad`).CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	c, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, local := range []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")} {
		table := Table{IP(inet.FamilyOf(local)), "test"}
		var tx Transaction
		tx.EnsureTable(table)
		tx.AddChain(table, "out", Filter(unix.NF_INET_LOCAL_OUT, 0))
		for name, match := range map[string]Statement{"to local": DstLocal, "from others": SrcNotLocal} {
			tx.AddCounter(table, name, Counts{})
			tx.AddRule(table, "out", "", Protocol.Is(Byte(unix.IPPROTO_UDP)), substituted("NFT_FIB", unknown, match[0].alternatives.substitute), Count(name))
		}
		if err := c.Commit(&tx); err != nil {
			t.Fatal(err)
		}
		for _, to := range []netip.Addr{local, local.Next(), local.Next()} {
			conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write([]byte("?")); errors.Join(err, conn.Close()) != nil {
				t.Fatal(err)
			}
		}
		if n, err := c.Counters(table); err != nil || n["to local"].Packets != 1 || n["from others"].Packets != 0 {
			t.Errorf("%s: %v, %v", table, n, err)
		}
	}
}

func TestARefusalNamesTheOperationAndChangesNothing(t *testing.T) {
	netns.Test(t)
	c, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	table := Table{IPv4, "test"}
	var tx Transaction
	tx.EnsureTable(table)
	tx.AddChain(table, "first", Hook{})
	for range 5000 { // more refusals than the socket has room for
		tx.AddRule(table, "first", "", DstLocal, Goto("missing"))
	}
	if err := c.Commit(&tx); !Unsupported(err) || err.Error() != "add a rule to chain first: no such file or directory" {
		t.Errorf("Commit: %v", err)
	}
	if tables, err := c.Tables(IPv4); err != nil || len(tables) > 0 || len(c.missingOptions) > 0 {
		t.Errorf("tables %v, substitutes %v, %v", tables, c.missingOptions, err)
	}
}
