package holder

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
)

func TestEachVoterIsListedOnce(t *testing.T) {
	at := func(last byte) netip.AddrPort {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, last}), 7964)
	}
	members := []gossip.Member{
		{Name: "gw-0", Addr: at(1), Self: true},
		{Name: "gw-1", Addr: at(2), LastHeard: time.Unix(1, 0)},
		{Name: "gw-1", Addr: at(4), LastHeard: time.Unix(2, 0)},
		{Addr: at(3)},
		{Name: "stranger", Addr: at(9)},
	}
	nodes := []cluster.Node{{Name: "n4", Addrs: []netip.Addr{at(4).Addr()}}}
	for want, e := range map[string]electors{
		"[{gw-0 n1 192.0.2.1} {gw-1 n4 192.0.2.4} {gw-2  invalid IP}]":     {names: []string{"gw-0", "gw-1", "gw-2"}},
		"[{192.0.2.3  192.0.2.3} {gw-0 n1 192.0.2.1} {gw-1 n4 192.0.2.4}]": {addrs: map[netip.Addr]bool{at(1).Addr(): true, at(3).Addr(): true, at(4).Addr(): true}},
	} {
		if got := fmt.Sprint(e.gateways(members, "n1", nodes)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
