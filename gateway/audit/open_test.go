package audit

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func listed(b *Tracker, after time.Duration, again bool, d *Directory) (out []Record) {
	b.ListOpen(began.Add(after), again, d, func(batch []Record) { out = append(out, batch...) })
	return out
}

func TestOnlyTheHolderListsAndOnlyLongConnections(t *testing.T) {
	d := NewDirectory(planOf("web", audited), nil)
	for holder, want := range map[string]string{"a": "[0 2500 0 2500]", "b": "[0 0 0 0]"} {
		b := &Tracker{Gateway: "a"}
		b.SetHolder(nil, theVIP, holder, began, d)
		b.SetSynced(theVIP, true)
		for port := range uint16(2500) {
			b.Observe(nil, new(sight(Began, port)), began, d)
		}
		got := []int{
			len(listed(b, 30*time.Second, true, d)), len(listed(b, OpenFoundAfter-2*ListEvery, false, d)),
			len(listed(b, time.Hour, false, d)), len(listed(b, time.Hour, true, d)),
		}
		if fmt.Sprint(got) != want {
			t.Errorf("with the holder %s, the listings have %v records, want %s", holder, got, want)
		}
	}
}

func TestAListedConnectionEndsAlthoughItsRouteIsNoLongerAudited(t *testing.T) {
	b, d := &Tracker{Gateway: "a"}, NewDirectory(planOf("web", audited), nil)
	b.SetHolder(nil, theVIP, "a", began, d)
	b.Observe(nil, new(sight(Began, 9)), began, d)
	records := listed(b, time.Minute, false, d)
	unaudited := audited
	unaudited.Audit = false
	records = b.Observe(records, new(sight(Closed, 9, over)), minute(2), NewDirectory(planOf("web", unaudited), d))
	if found := search(Question{From: minute(3), To: minute(3)}, records); len(records) != 2 || len(found) > 0 {
		t.Errorf("after its end, the records %+v give %+v", records, found)
	}
}

func TestAStandbyFindsThePodThatItLearnsOfLate(t *testing.T) {
	b, d := &Tracker{Gateway: "a"}, NewDirectory(planOf("", audited), nil)
	b.SetHolder(nil, theVIP, "b", began, d)
	b.Observe(nil, new(sight(Began, 9)), began, d)
	b.Learn(NewDirectory(planOf("web", audited), d))
	b.SetHolder(nil, theVIP, "a", began, d)
	if out := b.Observe(nil, new(sight(Gone, 9)), began, d); len(out) != 1 || out[0].Pod.Name != "web" || len(b.ownerless) > 0 {
		t.Errorf("the records are %+v, and ownerless are %v", out, b.ownerless)
	}
}

// handovers is a VIP that two gateways hand to each other, with connections of which some are never answered.
type handovers struct {
	d        *Directory
	now      time.Time
	trackers [2]*Tracker
	tables   [2]map[uint16]Observation // conntrack, by port
	holder   int
	log      []Record
	packets  map[uint16][]time.Time
	open     map[uint16]bool // true if answered
}

func (h *handovers) see(g int, obs Observation) {
	h.log = h.trackers[g].Observe(h.log, &obs, h.now, h.d)
	if h.tables[g][obs.Port] = obs; obs.Kind == Gone {
		delete(h.tables[g], obs.Port)
	}
}

func (h *handovers) tell(g int) {
	h.log = h.trackers[g].SetHolder(h.log, theVIP, h.trackers[h.holder].Gateway, h.now, h.d)
	h.trackers[g].SetSynced(theVIP, true)
}

// pass lets time pass, in which each open connection sends.
func (h *handovers) pass(seconds int) {
	for range seconds {
		h.now = h.now.Add(time.Second)
		for port := range h.open {
			if _, has := h.tables[h.holder][port]; !has {
				h.see(h.holder, sight(Began, port, silent))
			}
			h.packets[port] = append(h.packets[port], h.now)
		}
		for _, b := range h.trackers {
			if h.now.Sub(began)%ListEvery == 0 {
				b.ListOpen(h.now, false, h.d, func(batch []Record) { h.log = append(h.log, batch...) })
			}
		}
	}
}

func (h *handovers) restart(g int) {
	h.log = h.trackers[g].Stop(h.log, h.now, h.d)
	h.trackers[g], h.tables[g] = &Tracker{Gateway: h.trackers[g].Gateway}, map[uint16]Observation{}
	h.trackers[g].SetHolder(nil, theVIP, h.trackers[h.holder].Gateway, h.now, h.d)
	for port, answered := range h.open {
		if answered {
			h.see(g, sight(Began, port))
		}
	}
	h.tell(g)
}

func TestNoPacketIsDeniedWhateverIsHandedOver(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := &handovers{
			d: NewDirectory(planOf("web", audited), nil), now: began, trackers: [2]*Tracker{{Gateway: "a"}, {Gateway: "b"}},
			tables: [2]map[uint16]Observation{{}, {}}, packets: map[uint16][]time.Time{}, open: map[uint16]bool{},
		}
		h.tell(0)
		h.tell(1)
		closed := map[uint16]time.Time{}
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			port := rapid.Uint16Range(1, 3).Draw(t, "port")
			answered, open := h.open[port]
			switch what := rapid.SampledFrom([]string{"open", "answer", "close", "hand over", "restart"}).Draw(t, "what"); {
			case what == "open" && h.packets[port] == nil:
				h.open[port] = false
			case what == "answer" && open && !answered:
				h.open[port] = true
				h.see(h.holder, sight(Answered, port, func(o *Observation) { o.ID = h.tables[h.holder][port].ID }))
				h.see(1-h.holder, sight(Began, port, func(o *Observation) { o.ID = h.tables[1-h.holder][port].ID + 1 }))
			case what == "close" && answered:
				delete(h.open, port)
				closed[port] = h.now
				for g := range 2 {
					obs := h.tables[g][port]
					obs.Kind, obs.Over = Gone, g == h.holder
					h.see(g, obs)
				}
			case what == "hand over":
				h.holder = 1 - h.holder
				h.tell(h.holder)
				h.pass(rapid.IntRange(0, 2).Draw(t, "seconds until the old holder knows"))
				h.tell(1 - h.holder)
			case what == "restart":
				h.restart(1 - h.holder)
			}
			h.pass(rapid.SampledFrom([]int{1, 10, 50}).Draw(t, "seconds"))
		}
		ended := h.now
		h.pass(int(OpenFoundAfter / time.Second))
		for port, times := range h.packets {
			for _, at := range slices.DeleteFunc(times, ended.Before) {
				if len(search(Question{From: at.Add(-time.Second), To: at.Add(time.Second), Port: port}, h.log)) == 0 {
					t.Fatalf("port %d at %s is denied by %+v", port, at, h.log)
				}
			}
		}
		for port, at := range closed {
			if found := search(Question{From: at.Add(time.Second), To: h.now, Port: port}, h.log); len(found) > 0 {
				t.Fatalf("port %d has closed at %s, and is found later: %+v", port, at, found)
			}
		}
	})
}

func TestAConnectionThatIsListedTwiceIsFoundOnce(t *testing.T) {
	first, second := spell{"web", 9, 10, 0, StartEvent, "", true}.record(), spell{"web", 9, 70, 0, StartEvent, "", false}.record()
	second.Gateway = "b"
	if found := search(Question{From: minute(5), To: minute(5)}, []Record{second, first, first}); len(found) != 1 || found[0].Start.IsZero() {
		t.Errorf("found %+v, want the first record alone", found)
	}
}
