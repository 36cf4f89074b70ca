package fastpath

import (
	"net"
	"net/netip"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/internal/netns"
)

func TestAConnectionThatReplacesTheAdmittedOneIsLiberalToo(t *testing.T) {
	netns.Test(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(exec.Command("sh", "-ec", "ip link set lo up; nft 'table ip t { chain c { type filter hook output priority 0; ct state new; }; }'").Run())
	client, server := netip.MustParseAddrPort("127.0.0.1:4660"), netip.MustParseAddrPort("127.0.0.1:443")
	listener, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(server))
	must(err)
	defer listener.Close()
	table, err := conntrack.NewWriter()
	must(err)
	defer table.Close()
	isLiberal := func() bool {
		entries, err := conntrack.Dump(conntrack.Mark{}, func(*conntrack.Entry) bool { return true })
		must(err)
		return len(entries) == 1 && entries[0].MayExpireEarly()
	}
	dial := func() *net.TCPConn {
		conn, err := net.DialTCP("tcp4", net.TCPAddrFromAddrPort(client), net.TCPAddrFromAddrPort(server))
		must(err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}

	first := dial()
	tuple := conntrack.Tuple{Src: client.Addr(), SrcPort: client.Port(), Dst: server.Addr(), DstPort: server.Port(), Protocol: unix.IPPROTO_TCP}
	must(Admit(table, tuple, 0, func() error {
		if !isLiberal() {
			t.Error("the first connection is not liberal before its move")
		}
		must(first.SetLinger(0))
		must(first.Close())
		if dial(); isLiberal() {
			t.Error("the second connection has inherited the flag, so this test proves nothing")
		}
		return nil
	}))
	if !isLiberal() {
		t.Error("the second connection is not liberal")
	}
}
