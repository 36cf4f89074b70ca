package partners

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/news"
)

var (
	theVIP = netip.MustParseAddr("192.0.2.10")
	newVIP = netip.MustParseAddr("192.0.2.11")
	bank   = target{1, theVIP, netip.MustParseAddrPort("203.0.113.9:443")}
	closed = target{1, theVIP, netip.MustParseAddrPort("203.0.113.9:23")}
	other  = target{1, theVIP, netip.MustParseAddrPort("198.51.100.1:443")}
)

type holder struct {
	ledger
	now time.Time
}

func newHolder() *holder {
	h := &holder{ledger: ledger{histories: map[destination]*history{}}, now: time.Unix(1_800_000_000, 0)}
	h.route("0.0.0.0/0", "203.0.113.9/32")
	return h
}

func (h *holder) route(cidrs ...string) {
	r := cluster.PlannedRoute{Name: "payments", ID: 1, VIPs: []netip.Addr{theVIP, newVIP}}
	for _, cidr := range cidrs {
		r.Destinations = append(r.Destinations, cluster.Destination{CIDR: netip.MustParsePrefix(cidr)})
	}
	h.setRoutes([]cluster.PlannedRoute{r})
}

// run lives through the periods of a span. In each, the targets are answered, or only tried.
func (h *holder) run(span time.Duration, answered []target, unanswered ...target) {
	for range max(1, span/evaluateEvery) {
		h.now = h.now.Add(evaluateEvery)
		for _, t := range answered {
			h.recordAnswer(t, h.now)
		}
		h.markFailing(h.now)
		for _, t := range append(unanswered, answered...) {
			h.recordAttempts(t, 1, h.now)
		}
	}
}

func (h *holder) failures() []failure {
	failures, _ := h.verdicts(h.now)
	return failures
}

func TestWhichSilenceIsAFailure(t *testing.T) {
	for name, c := range map[string]struct {
		then  func(*holder)
		fails bool
	}{
		"refusals":                        {func(h *holder) { h.run(34*time.Second, nil, bank) }, true},
		"refusals beside another partner": {func(h *holder) { h.run(time.Minute, []target{other}, bank) }, true},
		"refusals of another VIP":         {func(h *holder) { h.run(time.Minute, nil, target{1, newVIP, bank.to}) }, true},
		"refusals under another entry":    {func(h *holder) { h.route("203.0.113.0/24"); h.run(time.Minute, nil, bank) }, true},
		"a short outage":                  {func(h *holder) { h.run(28*time.Second, nil, bank); h.run(time.Minute, nil) }, false},
		"two attempts":                    {func(h *holder) { h.run(0, nil, bank); h.run(time.Minute, nil); h.run(0, nil, bank); h.run(0, nil) }, false},
		"no attempt":                      {func(h *holder) { h.run(time.Hour, nil) }, false},
		"a port scan":                     {func(h *holder) { h.run(time.Hour, nil, closed) }, false},
		"one answer":                      {func(h *holder) { h.run(time.Minute, nil, bank); h.run(0, []target{bank}) }, false},
		"the clients have given up":       {func(h *holder) { h.run(time.Minute, nil, bank); h.run(idleAfter+evaluateEvery, nil) }, false},
		"the entry is removed":            {func(h *holder) { h.run(time.Minute, nil, bank); h.route("198.51.100.0/24"); h.run(0, nil) }, false},
		"the route is deleted":            {func(h *holder) { h.run(time.Minute, nil, bank); h.setRoutes(nil); h.run(0, nil) }, false},
		"an answer of two days ago":       {func(h *holder) { h.run(2*knownFor, nil); h.run(time.Minute, nil, bank) }, false},
		"refusals for two days":           {func(h *holder) { h.run(2*knownFor, nil, bank) }, true},
	} {
		h := newHolder()
		h.run(0, []target{bank})
		c.then(h)
		if got := h.failures(); (len(got) > 0) != c.fails {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestANewHolderGoesOnWithTheVerdict(t *testing.T) {
	first, next := newHolder(), newHolder()
	first.run(0, []target{bank})
	first.run(time.Minute, nil, bank)
	want := first.failures()[0]
	if text := want.problem().String(); !strings.Contains(text, "203.0.113.9:443 has answered no new connection since 2027-01-15T08:00:02Z") {
		t.Error(text)
	}
	next.adopt(func(netip.Addr) bool { return true }, []news.Failing{want.Failing}, next.now)
	next.run(2*idleAfter, nil, bank)
	if got := next.failures(); len(got) != 1 || got[0] != want {
		t.Errorf("the new holder has %v, want %v", got, want)
	}
	next.adopt(func(netip.Addr) bool { return true }, nil, next.now)
	if got := next.failures(); len(got) > 0 {
		t.Errorf("after the holder has taken it back: %v", got)
	}
}

func TestTheVerdictNamesTheSilentTarget(t *testing.T) {
	h := newHolder()
	h.route("0.0.0.0/0")
	h.run(0, []target{bank})
	h.run(0, []target{other})
	h.run(time.Minute, nil, bank)
	h.run(time.Minute, nil, bank, other)
	if got := h.failures(); len(got) != 1 || got[0].To != bank.to {
		t.Errorf("got %v, want %v", got, bank.to)
	}
}

func TestARouteIsNotOKWhileAnAttemptLacksItsAnswer(t *testing.T) {
	h := newHolder()
	h.run(0, []target{bank})
	h.run(0, nil, bank)
	_, early := h.verdicts(h.now)
	h.run(doubtAfter, []target{other})
	if _, late := h.verdicts(h.now); !early[1] || late[1] {
		t.Errorf("answered at first: %t, and later: %t", early[1], late[1])
	}
}
