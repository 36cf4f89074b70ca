package conntrack_test

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/ethernet"
)

// The table's limit is the machine's, so the drops here are those of flows that find no free port.
func TestDropsAreCounted(t *testing.T) {
	host := ethernet.New(t, "host")["host"]
	host.Sh(t, "nft 'table ip t { chain c { type nat hook postrouting priority 100; udp dport 9 snat to 192.0.2.1:5000; }; }'")
	for want := range uint32(3) {
		_, _ = host.UDP(t, netip.MustParseAddr("192.0.2.1"), 0).WriteToUDPAddrPort(nil, netip.MustParseAddrPort("192.0.2.2:9")) // a drop is an error
		var drops uint32
		ethernet.Must(t, host.NS.Do(func() (err error) {
			drops, err = conntrack.Drops()
			return err
		}))
		if drops != want {
			t.Errorf("%d drops after %d flows, want %d", drops, want+1, want)
		}
	}
}
