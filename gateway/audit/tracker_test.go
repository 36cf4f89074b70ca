package audit

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/cluster"
)

var (
	theVIP  = netip.MustParseAddr("192.0.2.10")
	podAddr = netip.MustParseAddr("10.244.1.5")
	partner = netip.MustParseAddr("203.0.113.9")
	began   = time.Date(2026, 11, 21, 14, 0, 0, 0, time.UTC)
)

func planOf(pod string, routes ...cluster.PlannedRoute) cluster.Plan {
	plan := cluster.Plan{Routes: routes}
	if pod != "" {
		plan.Pods = []cluster.PlannedPod{{Addr: podAddr, Namespace: "shop", Name: pod, UID: pod + "-uid", Node: "n1", Routes: []int{0}}}
	}
	return plan
}

var audited = cluster.PlannedRoute{Name: "payments", ID: 7, VIPs: []netip.Addr{theVIP}, RouteOptions: cluster.RouteOptions{Audit: true}}

func sight(kind Kind, port uint16, change ...func(*Observation)) Observation {
	s := Observation{Key: KeyOf(podAddr, partner, port, 443, 6), Kind: kind, ID: 1, VIP: theVIP, Port: port, Route: 7, Replied: true}
	for _, c := range change {
		c(&s)
	}
	return s
}

func over(s *Observation)    { s.Over = true }
func reset(s *Observation)   { s.Over, s.Reset = true, true }
func expired(s *Observation) { s.Expired = true }
func silent(s *Observation)  { s.Replied, s.Local = false, true }
func later(s *Observation)   { s.ID++ }
func counted(s *Observation) {
	s.TrafficKnown, s.Sent, s.Received = true, Traffic{3, 300}, Traffic{2, 2000}
}

// step is one thing that a tracker is told, a second after the one before.
type step struct {
	see    *Observation
	holder string
	in     *bool // in step with the holder
	plan   *Directory
	table  []Observation
	miss   bool
	stop   bool
	adrift bool
	first  bool // of a table, the first
}

// adrift: this gateway holds no more, and knows nobody who does.
var adrift = step{adrift: true}

func see(s Observation) step        { return step{see: &s} }
func holder(name string) step       { return step{holder: name} }
func settled(yes bool) step         { return step{in: &yes} }
func known(d *Directory) step       { return step{plan: d} }
func compare(s ...Observation) step { return step{table: append([]Observation{}, s...), miss: true} }

// told runs the steps and says what was written about connections.
func told(t *testing.T, b Tracker, steps ...step) (lines []string) {
	t.Helper()
	b.Gateway = "a"
	d := NewDirectory(planOf("web", audited), nil)
	for i, s := range steps {
		at := began.Add(time.Duration(i) * time.Second)
		var out []Record
		switch {
		case s.see != nil:
			out = b.Observe(nil, s.see, at, d)
		case s.holder != "":
			out = b.SetHolder(nil, theVIP, s.holder, at, d)
		case s.in != nil:
			b.SetSynced(theVIP, *s.in)
		case s.plan != nil:
			d = s.plan
		case s.adrift:
			b.SetHolderUnknown(theVIP)
		case s.stop:
			out = b.Stop(nil, at, d)
		case s.miss:
			var missing []Missing
			out, missing = b.Compare(nil, s.table, s.first, at, d)
			out = b.EndMissing(out, missing, at, d)
		}
		for _, r := range out {
			if r.Event == HolderEvent {
				continue
			}
			from := "?"
			if !r.Start.IsZero() {
				from = fmt.Sprint(int(r.Start.Sub(began).Seconds()))
			}
			line := fmt.Sprintf("%s %s %d %s-%d %s", r.Event, r.Pod.Name, r.Port, from, int(r.Time.Sub(began).Seconds()), r.Reason)
			if r.Counted {
				line += fmt.Sprintf(" %d/%d", r.Sent.Bytes, r.Received.Bytes)
			}
			if r.TakenOver {
				line += " taken over"
			}
			if r.Event == EndEvent && !r.Answered {
				line += " unanswered"
			}
			lines = append(lines, line)
		}
	}
	return lines
}

// A callback is on record as its pod's, which no route need select, with the port that the caller has used.
func TestACallbackIsOnRecordWithItsCaller(t *testing.T) {
	d := NewDirectory(planOf("", audited), nil)
	web := cluster.Pod{Namespace: "shop", Name: "web", UID: "web-uid", Node: "n1", Addrs: []netip.Addr{podAddr}}
	before, after := web, web // of the same address
	before.Name, before.Ended = "before", true
	after.Name, after.Terminating = "after", true
	d.Pods = []cluster.Pod{before, web, after}
	b := Tracker{Gateway: "a", RecordStarts: true}
	b.SetHolder(nil, theVIP, "a", began, d)
	s := Observation{Key: KeyOf(podAddr, partner, 8443, 1024, 6), ID: 1, VIP: theVIP, Port: 443, Route: 7, Replied: true, Callback: true, CallerPort: 50001}
	var written []byte
	for i, kind := range []Kind{Began, Closed} {
		s.Kind = kind
		for _, r := range b.Observe(nil, &s, began.Add(time.Duration(i)*time.Second), d) {
			written = r.Append(written)
		}
	}
	const of = `"gateway":"a","route":"payments","namespace":"shop","pod":"web","uid":"web-uid","node":"n1","source":"10.244.1.5","sourcePort":8443,` +
		`"vip":"192.0.2.10","port":443,"destination":"203.0.113.9","destinationPort":50001,"protocol":"tcp","callback":true,"start":"2026-11-21T14:00:00.000Z"`
	want := `{"time":"2026-11-21T14:00:00.000Z","event":"start",` + of + "}\n" +
		`{"time":"2026-11-21T14:00:01.000Z","event":"end",` + of + `,"seconds":1.000,"bytesSent":null,"bytesReceived":null,"packetsSent":null,"packetsReceived":null,"answered":true,"reason":"fin"}` + "\n"
	if string(written) != want {
		t.Errorf("written is\n%swant\n%s", written, want)
	}
}

func TestEveryConnectionIsWrittenOnce(t *testing.T) {
	other := NewDirectory(planOf("next", audited), nil)
	unaudited := audited
	unaudited.Audit = false
	base := NewDirectory(planOf("web", audited), nil)
	for name, c := range map[string]struct {
		tracker Tracker
		steps   []step
		want    []string
	}{
		"ended by both sides, written when it closes": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9)), see(sight(Closed, 9, over)), see(sight(Gone, 9, over, expired))},
			[]string{"end web 9 1-2 fin"}},
		"counted, written when the counters are known, ended when it closed": {Tracker{KernelCounts: true}, []step{
			holder("a"), see(sight(Began, 9)), see(sight(Closed, 9, over)), see(sight(Gone, 9, over, expired, counted))},
			[]string{"end web 9 1-2 fin 300/2000"}},
		"broken off": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), see(sight(Closed, 9, reset)), see(sight(Gone, 9, reset, expired))},
			[]string{"end web 9 1-2 reset"}},
		"no packet for long": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), see(sight(Gone, 9, expired))},
			[]string{"end web 9 1-2 timeout"}},
		"never answered": {Tracker{}, []step{holder("a"), see(sight(Began, 9, silent)), see(sight(Gone, 9, expired, silent))},
			[]string{"end web 9 1-2 timeout unanswered"}},
		"with its start": {Tracker{RecordStarts: true}, []step{holder("a"), see(sight(Began, 9)), see(sight(Gone, 9, expired))},
			[]string{"start web 9 1-1 ", "end web 9 1-2 timeout"}},
		"pod gone, another has its address": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), known(other), see(sight(Gone, 9))},
			[]string{"end web 9 1-3 pod_gone"}},
		"pod gone": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), known(NewDirectory(planOf("", audited), nil)), see(sight(Gone, 9))},
			[]string{"end web 9 1-3 pod_gone"}},
		"route gone": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), known(NewDirectory(planOf("web"), base)), see(sight(Gone, 9))},
			[]string{"end web 9 1-3 route_gone"}},
		"removed by hand": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), see(sight(Gone, 9))},
			[]string{"end web 9 1-2 removed"}},
		"no longer audited": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), known(NewDirectory(planOf("web", unaudited), base)), see(sight(Gone, 9, expired)), {stop: true}}, nil},
		"taken over from another, its beginning seen": {Tracker{}, []step{
			holder("b"), settled(true), see(sight(Began, 9)), holder("a"), see(sight(Closed, 9, over)), see(sight(Gone, 9, over, expired))},
			[]string{"end web 9 2-4 fin taken over"}},
		"taken over, its beginning not seen": {Tracker{}, []step{
			holder("b"), see(sight(Began, 9)), settled(true), holder("a"), see(sight(Closed, 9, over)), see(sight(Gone, 9, over, expired))},
			[]string{"end web 9 ?-4 fin taken over"}},
		"out of step, its beginning not seen": {Tracker{}, []step{
			holder("b"), settled(true), settled(false), see(sight(Began, 9)), holder("a"), see(sight(Closed, 9, over))},
			[]string{"end web 9 ?-5 fin taken over"}},
		"a standby's copy is the holder's to write":         {Tracker{}, []step{holder("b"), settled(true), see(sight(Began, 9)), see(sight(Gone, 9))}, nil},
		"a standby's copy that was never seen":              {Tracker{}, []step{holder("b"), see(sight(Gone, 9))}, nil},
		"a standby's copy whose end was lost":               {Tracker{}, []step{holder("b"), see(sight(Began, 9)), compare()}, nil},
		"a standby's copy that was never seen nor answered": {Tracker{}, []step{holder("b"), see(sight(Gone, 9, silent))}, nil},
		"found closed at the first look, an earlier run's to write": {Tracker{}, []step{
			holder("a"), {table: []Observation{sight(Present, 9, over)}, miss: true, first: true}, see(sight(Gone, 9, over, expired))}, nil},
		"closed and forgotten when nobody was known to hold": {Tracker{KernelCounts: true}, []step{
			holder("a"), see(sight(Began, 9)), see(sight(Closed, 9, over)), adrift, see(sight(Gone, 9, over, counted)), holder("b")},
			[]string{"end web 9 1-2 fin 300/2000 taken over"}},
		"given away, the heir's to write": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), holder("b"), see(sight(Gone, 9))},
			[]string{"start web 9 1-1  taken over"}},
		"given away unanswered, which no heir knows": {Tracker{}, []step{holder("a"), see(sight(Began, 9, silent)), holder("b"), see(sight(Gone, 9, silent))},
			[]string{"end web 9 1-2 moved taken over unanswered"}},
		"unanswered, its event read after the VIP has left": {Tracker{}, []step{holder("a"), holder("b"), see(sight(Began, 9, silent)), {stop: true}},
			[]string{"end web 9 ?-3 moved taken over unanswered"}},
		"given away, the heir's to write although it is forgotten here": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9)), holder("b"), see(sight(Gone, 9, expired))}, []string{"start web 9 1-1  taken over"}},
		"ended when nobody was known to hold, and another did": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9)), adrift, see(sight(Gone, 9, expired)), holder("b")}, nil},
		"ended when nobody was known to hold, unanswered, and another did": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9, silent)), adrift, see(sight(Gone, 9, expired, silent)), holder("b")},
			[]string{"end web 9 1-3 moved taken over unanswered"}},
		"ended when nobody was known to hold, and nobody else did": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9)), adrift, see(sight(Gone, 9, expired)), holder("a")},
			[]string{"end web 9 1-3 timeout"}},
		"ended when nobody was known to hold, and the gateway stops": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9)), adrift, see(sight(Gone, 9, expired)), {stop: true}},
			[]string{"end web 9 1-3 timeout"}},
		"missing when nobody was known to hold, and nobody else did": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9)), adrift, see(sight(Gone, 9, expired)), compare(), holder("a")},
			[]string{"end web 9 1-3 timeout"}},
		"goes on when nobody else held": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9)), adrift, holder("a"), see(sight(Gone, 9, expired))},
			[]string{"end web 9 1-4 timeout"}},
		"given away when it had closed": {Tracker{KernelCounts: true}, []step{
			holder("a"), see(sight(Began, 9)), see(sight(Closed, 9, over)), holder("b"), see(sight(Gone, 9, over, counted))},
			[]string{"start web 9 1-1  taken over", "end web 9 1-2 fin 300/2000 taken over"}},
		"the beginning was lost": {Tracker{}, []step{holder("a"), see(sight(Closed, 9, over)), see(sight(Gone, 9, over, expired))},
			[]string{"end web 9 ?-1 fin taken over"}},
		"all but the end was lost": {Tracker{}, []step{holder("a"), see(sight(Gone, 9, over, expired))},
			[]string{"end web 9 ?-1 fin taken over"}},
		"the end was lost": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), compare(), see(sight(Began, 9, later))},
			[]string{"end web 9 1-2 unobserved"}},
		"the end was lost, and another began": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), see(sight(Began, 9, later)), see(sight(Gone, 9, later, expired))},
			[]string{"end web 9 1-2 unobserved", "end web 9 2-3 timeout"}},
		"found in the table": {Tracker{}, []step{holder("a"), compare(sight(Present, 9)), see(sight(Gone, 9, expired))},
			[]string{"end web 9 ?-2 timeout taken over"}},
		"found in the table before its event": {Tracker{}, []step{holder("a"), compare(sight(Present, 9)), see(sight(Began, 9)), see(sight(Gone, 9, expired))},
			[]string{"end web 9 2-3 timeout taken over"}},
		"found closed": {Tracker{}, []step{holder("a"), compare(sight(Present, 9, over)), see(sight(Gone, 9, over, expired))},
			[]string{"end web 9 ?-1 fin taken over"}},
		"the gateway stops and nobody takes over": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), see(sight(Began, 8)), {stop: true}},
			[]string{"end web 9 1-3 stopped", "end web 8 2-3 stopped"}},
		"the gateway stops, and one has had an answer": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9, silent)), see(sight(Began, 8, silent)), see(sight(Answered, 8)), {stop: true}},
			[]string{"end web 9 1-4 stopped unanswered", "end web 8 2-4 stopped"}},
		"the gateway stops, and only a dump has shown the answer": {Tracker{}, []step{
			holder("a"), see(sight(Began, 9, silent)), compare(sight(Present, 9)), {stop: true}},
			[]string{"end web 9 1-3 stopped"}},
		"the gateway stops, the heir has them": {Tracker{}, []step{holder("a"), see(sight(Began, 9)), holder("b"), {stop: true}},
			[]string{"start web 9 1-1  taken over"}},
		"the gateway stops before the counters are known": {Tracker{KernelCounts: true}, []step{
			holder("a"), see(sight(Began, 9)), see(sight(Closed, 9, over)), holder("b"), {stop: true}},
			[]string{"start web 9 1-1  taken over", "end web 9 1-2 fin taken over"}},
	} {
		t.Run(name, func(t *testing.T) {
			if got := told(t, c.tracker, c.steps...); fmt.Sprint(got) != fmt.Sprint(c.want) {
				t.Errorf("written %q, want %q", got, c.want)
			}
		})
	}
}

func TestAConnectionThatClosesDuringTheFirstComparisonIsRecorded(t *testing.T) {
	b, d := Tracker{Gateway: "a"}, NewDirectory(planOf("web", audited), nil)
	b.SetHolder(nil, theVIP, "a", began, d)
	out, _ := b.Compare(nil, []Observation{sight(Present, 1, over), sight(Present, 2, over)}, true, began, d)
	for _, s := range []Observation{sight(Began, 2), sight(Closed, 2, over), sight(Gone, 2, over), sight(Gone, 1, over)} {
		out = b.Observe(out, &s, began, d)
	}
	if len(out) != 1 || out[0].Port != 2 || out[0].Reason != Finished || out[0].TakenOver {
		t.Errorf("the records are %+v, want only the end of the connection that began after the audit", out)
	}
}

// What was found in the table and is then told to have begun was left out by nobody.
func TestWhatIsFoundIsCounted(t *testing.T) {
	b, d := Tracker{Gateway: "a"}, NewDirectory(planOf("web", audited), nil)
	one, two := sight(Present, 1), sight(Present, 2)
	b.Compare(nil, []Observation{one, two}, false, began, d)
	if b.Found() != 2 {
		t.Errorf("%d are found, 2 were there", b.Found())
	}
	one.Kind = Began
	if b.Observe(nil, &one, began, d); b.Found() != 1 {
		t.Errorf("%d are found, the beginning of one was told", b.Found())
	}
	three := sight(Closed, 3, over)
	if b.Observe(nil, &three, began, d); b.Found() != 2 {
		t.Errorf("%d are found, with one whose end alone was told", b.Found())
	}
}

// What an echo has in place of a port is its type.
func TestAnEchoHasNoDestinationPort(t *testing.T) {
	b, d := Tracker{Gateway: "a", RecordStarts: true}, NewDirectory(planOf("web", audited), nil)
	out := b.SetHolder(nil, theVIP, "a", began, d)
	s := sight(Began, 9, func(s *Observation) { s.Protocol, s.DstPort = 1, 8<<8 })
	if out = b.Observe(out, &s, began, d); len(out) != 2 || out[1].Protocol != "icmp" || out[1].DestinationPort != 0 {
		t.Errorf("on record is %+v", out)
	}
}

// Who holds a VIP is on record when another does: not when this gateway lost it and had it again.
func TestAChangeOfTheHolderIsOnRecord(t *testing.T) {
	b, d := Tracker{Gateway: "a"}, NewDirectory(planOf("web", audited), nil)
	var out []Record
	for _, holder := range []string{"b", "a", "", "a", "", "b"} {
		if holder == "" {
			b.SetHolderUnknown(theVIP)
			continue
		}
		out = b.SetHolder(out, theVIP, holder, began, d)
	}
	var names []string
	for _, r := range out {
		names = append(names, r.Holder)
	}
	if fmt.Sprint(names) != "[b a b]" {
		t.Errorf("on record are the holders %v, want [b a b]", names)
	}
}

// Whatever of a holder's events is lost, each connection is written once, if only it is
// there when the table is looked at, or its end is heard.
func TestNoConnectionIsWrittenTwiceOrNever(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := Tracker{Gateway: "a", KernelCounts: rapid.Bool().Draw(t, "counting")}
		d := NewDirectory(planOf("web", audited), nil)
		at := began
		b.SetHolder(nil, theVIP, "a", at, d)
		table := map[uint16]Observation{} // the kernel's
		noticed := map[[2]uint32]bool{}
		id := uint32(0)
		var out []Record
		name := func(s Observation) [2]uint32 { return [2]uint32{uint32(s.Port), s.ID} }
		hear := func(s Observation) {
			if !rapid.Bool().Draw(t, "lost") {
				noticed[name(s)] = true
				out = b.Observe(out, &s, at, d)
			}
		}
		look := func() {
			var present []Observation
			for _, s := range table {
				s.Kind = Present
				present = append(present, s)
				noticed[name(s)] = true
			}
			var missing []Missing
			out, missing = b.Compare(out, present, false, at, d)
			out = b.EndMissing(out, missing, at, d)
		}
		ends := map[uint16]int{}
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			at = at.Add(time.Second)
			port := rapid.Uint16Range(1, 4).Draw(t, "port")
			s, there := table[port]
			switch {
			case !there && rapid.Bool().Draw(t, "look"):
				look()
			case !there:
				id++
				s = sight(Began, port, func(s *Observation) { s.ID = id })
				table[port] = s
				hear(s)
			case !s.Over && rapid.Bool().Draw(t, "close"):
				s.Kind, s.Over = Closed, true
				table[port] = s
				hear(s)
			default:
				delete(table, port)
				s.Kind, s.Expired = Gone, true
				hear(s)
			}
		}
		for port, s := range table {
			delete(table, port)
			s.Kind, s.Expired = Gone, true
			noticed[name(s)] = true
			out = b.Observe(out, &s, at, d)
		}
		look()
		for _, r := range out {
			ends[r.Port]++
		}
		for port := uint16(1); port <= 4; port++ {
			want := 0
			for n := range noticed {
				if n[0] == uint32(port) {
					want++
				}
			}
			if ends[port] != want {
				t.Fatalf("port %d: %d connections were noticed, %d are written: %v", port, want, ends[port], out)
			}
		}
		if b.Len() != 0 {
			t.Fatalf("%d connections are still followed, none is there", b.Len())
		}
	})
}

func TestARecordNamesItsRouteAlthoughTheIDHasChanged(t *testing.T) {
	other := cluster.PlannedRoute{Name: "other", ID: 8, RouteOptions: cluster.RouteOptions{Audit: true}}
	ofOther := func(s *Observation) { s.Route = other.ID }
	d := NewDirectory(planOf("web", audited, other), nil)
	b := Tracker{Gateway: "gw1"}
	b.SetHolder(nil, theVIP, "gw1", began, d)
	first, second := sight(Began, 1), sight(Began, 2, ofOther)
	b.Observe(nil, &first, began, d)
	b.Observe(nil, &second, began, d)

	other.ID = audited.ID
	d = NewDirectory(planOf("web", other), d)
	first, second = sight(Gone, 1), sight(Gone, 2, ofOther, expired)
	records := b.Observe(b.Observe(nil, &first, began, d), &second, began, d)
	if len(records) != 2 || records[0].Route != "payments" || records[0].Reason != RouteGone || records[1].Route != "other" || records[1].Reason != Timeout {
		t.Errorf("records: %+v", records)
	}
}
