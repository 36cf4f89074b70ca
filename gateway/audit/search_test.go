package audit

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// spell is a connection of one pod that has the port for some seconds.
type spell struct {
	pod      string
	port     uint16
	from, to int // seconds; to 0: open
	event    Event
	reason   Reason
	known    bool // when it began
}

func (s spell) record() Record {
	r := Record{Event: s.event, Gateway: "a", Pod: Pod{Name: s.pod}, VIP: theVIP, Port: s.port, Source: podAddr, SourcePort: s.port,
		Destination: partner, DestinationPort: 443, Protocol: "tcp", Reason: s.reason, Time: began.Add(time.Duration(s.to) * time.Second)}
	if s.event == StartEvent {
		r.Time = began.Add(time.Duration(s.from) * time.Second)
	}
	if s.known {
		r.Start = began.Add(time.Duration(s.from) * time.Second)
	}
	return r
}

func search(q Question, records []Record) (found []Record) {
	s := Search{Question: q, Found: func(r *Record, _ string) { found = append(found, *r) }}
	for _, r := range records {
		s.Add(&r, string(r.Append(nil)))
	}
	s.Finish()
	return found
}

func TestWhoHadThePort(t *testing.T) {
	end := func(pod string, from, to int) spell { return spell{pod, 9, from, to, EndEvent, Finished, true} }
	open := func(pod string, from int) spell { return spell{pod, 9, from, 0, StartEvent, "", true} }
	all := []spell{
		end("first", 10, 20), {"other", 8, 10, 20, EndEvent, Finished, true},
		open("second", 30), end("second", 30, 40), open("third", 50),
		{"early", 7, 0, 20, EndEvent, Timeout, false},
		{"left", 6, 5, 10, EndEvent, Stopped, true}, {"back", 5, 5, 10, EndEvent, Stopped, true}, {"back", 5, 0, 20, EndEvent, Finished, false},
	}
	for _, c := range []struct {
		at, within int
		port       uint16
		want       string
	}{
		{9, 0, 9, "[]"}, {9, 1, 9, "[first]"}, {10, 0, 9, "[first]"}, {20, 0, 9, "[first]"}, {21, 0, 9, "[]"}, {21, 1, 9, "[first]"},
		{15, 0, 8, "[other]"}, {35, 0, 9, "[second]"}, {45, 0, 9, "[]"}, {99, 0, 9, "[third]"}, {49, 0, 9, "[]"},
		{3, 0, 7, "[early]"}, {21, 0, 7, "[]"}, {15, 0, 6, "[left]"}, {4, 0, 6, "[]"}, {15, 0, 5, "[back]"}, {25, 0, 5, "[]"}, {15, 0, 4, "[]"},
	} {
		var records []Record
		for _, spell := range all {
			records = append(records, spell.record())
		}
		q := Question{From: began.Add(time.Duration(c.at-c.within) * time.Second), To: began.Add(time.Duration(c.at+c.within) * time.Second), Port: c.port}
		names := []string{}
		for _, r := range search(q, records) {
			names = append(names, r.Pod.Name)
		}
		if fmt.Sprint(names) != c.want {
			t.Errorf("port %d at %d±%d: %v, want %s", c.port, c.at, c.within, names, c.want)
		}
	}
}

// Of the many that call one port of a VIP, a partner asks about its own connection.
func TestAPartnerIsToldOfItsOwn(t *testing.T) {
	other := netip.MustParseAddr("198.51.100.7")
	for _, c := range []struct {
		partner netip.AddrPort
		want    int
	}{{netip.AddrPort{}, 3}, {netip.AddrPortFrom(partner, 0), 2}, {netip.AddrPortFrom(partner, 50002), 1}, {netip.AddrPortFrom(other, 50002), 0}} {
		var records []Record
		for _, from := range []netip.AddrPort{netip.AddrPortFrom(partner, 50001), netip.AddrPortFrom(partner, 50002), netip.AddrPortFrom(other, 50001)} {
			records = append(records, Record{Time: began, Event: EndEvent, VIP: theVIP, Port: 443, Source: podAddr, SourcePort: 8443,
				Destination: from.Addr(), DestinationPort: from.Port(), Protocol: "tcp", Callback: true, Reason: Finished})
		}
		if found := search(Question{From: began, To: began, Port: 443, Partner: c.partner}, records); len(found) != c.want {
			t.Errorf("of %s found %+v, want %d", c.partner, found, c.want)
		}
	}
}

func TestTheOrderOfRecordsIsOfNoConsequence(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all := slices.DeleteFunc(rapid.SliceOfN(records(), 0, 20).Draw(t, "records"), func(r Record) bool { return !r.Source.IsValid() })
		for i := range all { // few enough for some to be of one connection
			all[i].Port, all[i].SourcePort, all[i].DestinationPort, all[i].Protocol = all[i].Port%3, 1, 1, "tcp"
			all[i].Source, all[i].Destination, all[i].VIP = podAddr, partner, netip.AddrFrom4([4]byte{192, 0, 2, byte(i % 2)})
		}
		at := moments().Draw(t, "at")
		answer := func(records []Record) (lines []string) {
			for _, r := range search(Question{From: at, To: at.Add(time.Second), Port: 1}, records) {
				lines = append(lines, string(r.Append(nil)))
			}
			return slices.Sorted(slices.Values(lines))
		}
		if a, b := answer(all), answer(rapid.Permutation(all).Draw(t, "order")); !slices.Equal(a, b) {
			t.Fatalf("%s\nand in another order\n%s", a, b)
		}
	})
}

func TestASearchForgetsEndedConnections(t *testing.T) {
	found := 0
	s := Search{Question: Question{From: began, To: began.Add(time.Hour)}, Found: func(*Record, string) { found++ }}
	const all = 2 * mostRememberedEnds
	for port := range uint16(all) {
		for _, event := range []Event{StartEvent, EndEvent} {
			s.Add(new(spell{"a", port, 1, 2, event, Finished, true}.record()), "")
		}
	}
	if found != all || len(s.open) > 0 || len(s.ended) > mostRememberedEnds {
		t.Errorf("found %d of %d, and remembers %d starts and %d ends", found, all, len(s.open), len(s.ended))
	}
}
