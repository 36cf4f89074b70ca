package news

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
)

func TestNewsFollowsTheBlocksAndFitsADatagram(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	blocks := cluster.Blocks{vip: netip.MustParsePrefix("198.19.0.0/24")}
	if n := Of(gossip.Member{Advert: string(blocks.Encode())}); n.Encrypts != "" {
		t.Errorf("blocks alone have the news %v", n)
	}
	var advert []byte
	board := NewBoard(blocks, func(a []byte) { advert = a })
	failing := Failing{Route: 7, Source: vip, To: netip.MustParseAddrPort("203.0.113.9:443"), Answered: 1_800_000_000}
	board.Edit(func(n *News) { n.Encrypts = "0badcafe" })
	board.Edit(func(n *News) { n.Failing = slices.Repeat([]Failing{failing}, 1000) })
	n := Of(gossip.Member{Advert: string(advert)})
	if len(advert) > maxAdvertBytes || n.Encrypts != "0badcafe" || len(n.Failing) < 30 || n.Failing[0] != failing {
		t.Errorf("%d bytes have %v", len(advert), n)
	}
	if got := cluster.DecodeBlocks(advert); !maps.Equal(got, blocks) {
		t.Errorf("the blocks are %v", got)
	}
}

func TestConflictsLoseTheirMessagesFirst(t *testing.T) {
	var advert []byte
	conflict := Conflict{Code: cluster.AddressConflict.Code, Addr: netip.MustParseAddr("192.0.2.10"), Message: strings.Repeat("x", 200)}
	NewBoard(nil, func(a []byte) { advert = a }).Edit(func(n *News) {
		n.Conflicts, n.Failing = slices.Repeat([]Conflict{conflict}, 20), make([]Failing, 5)
	})
	n := Of(gossip.Member{Advert: string(advert)})
	if len(advert) > maxAdvertBytes || len(n.Conflicts) != 20 || n.Conflicts[0] != conflict || len(n.Failing) != 5 {
		t.Errorf("%d bytes have %v", len(advert), n)
	}
}
