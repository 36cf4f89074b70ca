package check

import (
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/host/trace"
)

func TestConnectionsThatFareAsFewDoAreTold(t *testing.T) {
	vip, node := netip.MustParseAddrPort("192.0.2.10:0"), netip.MustParseAddr("192.0.2.1")
	var all []trace.Connection
	for port := range uint16(1000) {
		all = append(all, trace.Connection{Translated: netip.AddrPortFrom(vip.Addr(), port), Answered: true, Mark: 1})
	}
	all[500].Translated, all[700].Mark, all[900].Answered = netip.AddrPortFrom(node, 500), 2, false
	some := sampleConnections(all)
	if len(some) != sampleSize || some[1].Translated.Port() != 500 || some[2].Translated.Port() != 700 || some[3].Translated.Port() != 900 {
		t.Errorf("%+v", some)
	}
	if some = sampleConnections(nil); len(some) != 0 {
		t.Errorf("%+v", some)
	}
}

func TestAFewOldConnectionsDoNotHideManyFailures(t *testing.T) {
	var all []trace.Connection
	for port := range uint16(1000) {
		all = append(all, trace.Connection{Translated: netip.AddrPortFrom(netip.MustParseAddr("192.0.2.10"), port), Answered: port < 20})
	}
	if some := sampleConnections(all); !slices.ContainsFunc(some, func(c trace.Connection) bool { return !c.Answered }) {
		t.Errorf("%+v", some)
	}
}

func TestAConnectionHasASecondForItsAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from := func(port uint16, answered bool) (e conntrack.Entry) {
			if e.Original.SrcPort = port; answered {
				e.Status = conntrack.SeenReply
			}
			return e
		}
		start := time.Now()
		got, err := dumpSettled(t.Context(), func() ([]conntrack.Entry, error) {
			if time.Since(start) < time.Second {
				return []conntrack.Entry{from(1, false), from(2, false)}, nil
			}
			return []conntrack.Entry{from(1, false), from(2, true), from(3, false), from(4, true)}, nil
		})
		if want := []conntrack.Entry{from(1, false), from(2, true), from(4, true)}; err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, %v", got, err)
		}
	})
}

func TestAddressesThatNeverAnsweredComeFirst(t *testing.T) {
	works, blocked := netip.MustParseAddr("198.18.0.1"), netip.MustParseAddr("198.18.0.2")
	if got := unansweredFirst(map[netip.Addr]bool{works: true, blocked: false}); !slices.Equal(got, []netip.Addr{blocked, works}) {
		t.Error(got)
	}
}
