package fastpath

import (
	"net"
	"net/netip"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestAConnectionThatReplacesTheAdmittedOneIsLiberalToo(t *testing.T) {
	netns.Test(t)
	ethernet.Must(t, exec.Command("sh", "-ec", "ip link set lo up; nft 'table ip t { chain c { type filter hook output priority 0; ct state new; }; }'").Run())
	client, server := netip.MustParseAddrPort("127.0.0.1:4660"), netip.MustParseAddrPort("127.0.0.1:443")
	listener, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(server))
	ethernet.Must(t, err)
	defer listener.Close()
	table, err := conntrack.NewWriter()
	ethernet.Must(t, err)
	defer table.Close()
	isLiberal := func() bool {
		entries, err := conntrack.Dump(conntrack.Mark{}, func(*conntrack.Entry) bool { return true })
		ethernet.Must(t, err)
		return len(entries) == 1 && entries[0].MayExpireEarly()
	}
	dial := func() *net.TCPConn {
		conn, err := net.DialTCP("tcp4", net.TCPAddrFromAddrPort(client), net.TCPAddrFromAddrPort(server))
		ethernet.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}

	first := dial()
	tuple := conntrack.Tuple{Src: client.Addr(), SrcPort: client.Port(), Dst: server.Addr(), DstPort: server.Port(), Protocol: unix.IPPROTO_TCP}
	ethernet.Must(t, Admit(table, tuple, 0, func() error {
		if !isLiberal() {
			t.Error("the first connection is not liberal before its move")
		}
		ethernet.Must(t, first.SetLinger(0))
		ethernet.Must(t, first.Close())
		if dial(); isLiberal() {
			t.Error("the second connection has inherited the flag, so this test proves nothing")
		}
		return nil
	}))
	if !isLiberal() {
		t.Error("the second connection is not liberal")
	}
}
