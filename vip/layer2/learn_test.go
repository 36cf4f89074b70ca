package layer2

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

func TestOnlyAStatedMACCorrectsADynamicEntry(t *testing.T) {
	a := stations(t, "a")["a"]
	newMAC := net.HardwareAddr{2, 0, 0, 0, 0x99, 2}
	from := netip.MustParseAddr("192.0.2.100")
	for _, c := range []struct {
		entry             string
		implied, corrects bool
	}{
		{entry: "nud reachable", corrects: true},
		{entry: "nud reachable", implied: true},
		{entry: "nud reachable extern_learn"},
		{entry: "nud noarp"},
	} {
		from = from.Next()
		a.Sh(t, "ip neigh add "+from.String()+" dev eth0 lladdr 02:00:00:00:99:01 "+c.entry)
		ethernet.Must(t, a.Learn(a.interfaceAddr(t, v), Query{From: from, MAC: newMAC, impliedMAC: c.implied}))
		if got := a.Sh(t, "ip neigh show nud all to "+from.String()); strings.Contains(got, newMAC.String()) != c.corrects {
			t.Errorf("%+v: the entry is %s", c, got)
		}
	}
}
