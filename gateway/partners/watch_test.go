package partners

import (
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/gateway/news"
	"github.com/sallyport/sallyport/gateway/part"
)

// site has gateways that hear each other's news at once. None of them reads conntrack.
type site struct {
	routes  []cluster.PlannedRoute
	holder  string
	members []gossip.Member
}

func newSite(routes int) *site {
	s := &site{holder: "gw-0"}
	for i := range routes {
		s.routes = append(s.routes, cluster.PlannedRoute{
			Name: fmt.Sprint("route-", i), ID: uint16(i + 1), VIPs: []netip.Addr{theVIP},
			Destinations: []cluster.Destination{entry("", bank)},
		})
	}
	return s
}

func (s *site) join(t *testing.T) *evaluator {
	i := len(s.members)
	s.members = append(s.members, gossip.Member{Name: fmt.Sprint("gw-", i), Alive: true})
	ev := &evaluator{
		Watch: &Watch{}, ledger: ledger{histories: map[destination]*history{}}, cutLists: cutLists{},
		file:    ledgerFile{path: filepath.Join(t.TempDir(), "f")},
		board:   news.NewBoard(nil, func(advert []byte) { s.members[i].Advert = string(advert) }),
		members: func() []gossip.Member { return slices.Delete(slices.Clone(s.members), i, i+1) },
		env: part.Env{
			Log:     slog.New(slog.DiscardHandler),
			Planned: func() (cluster.Plan, cluster.Snapshot) { return cluster.Plan{Routes: s.routes}, cluster.Snapshot{} },
			States:  func() []election.Status { return []election.Status{{VIP: theVIP.String(), Holder: s.holder}} },
		},
	}
	return ev
}

// failAll makes a gateway advertise, as the holder, that every route's partner fails.
func (s *site) failAll(holder *evaluator) {
	var failures []failure
	for _, r := range s.routes {
		failures = append(failures, failure{Failing: news.Failing{Route: r.ID, Source: theVIP, To: bank.to, Answered: time.Now().Unix()}})
	}
	holder.advertise(failures, func(netip.Addr) bool { return true })
}

func TestAStandbySaysThatItsListIsCut(t *testing.T) {
	for _, routes := range []int{2, 200} {
		s := newSite(routes)
		holder, standby := s.join(t), s.join(t)
		s.failAll(holder)
		standby.evaluate(time.Now())
		lacking := routes - len(standby.failures)
		problems := standby.problems()
		last := problems[len(problems)-1]
		saysSo := last.Is(cluster.PartnerListCut) && strings.Contains(last.Message,
			fmt.Sprintf("lacks %d of those that gw-0", lacking))
		if saysSo != (lacking > 0) || last.Is(cluster.PartnerListCut) != saysSo {
			t.Errorf("a standby lacks %d of %d failures, and ends with %v", lacking, routes, last)
		}
	}
}

func TestAListStaysCutUntilANewHolderHasFoundTheRest(t *testing.T) {
	s := newSite(200)
	holder, successor, standby := s.join(t), s.join(t), s.join(t)
	s.failAll(holder)
	now := time.Now()
	isCut := func(ev *evaluator) bool {
		ev.evaluate(now)
		return slices.ContainsFunc(ev.problems(), func(p cluster.Problem) bool { return p.Is(cluster.PartnerListCut) })
	}
	standbysStates := holder.env.States
	holder.env.States = func() []election.Status {
		return []election.Status{{VIP: theVIP.String(), Holder: s.holder, Role: election.Holder}}
	}
	holder.adoptOthersFailures(now) // evaluate would read conntrack
	if own := holder.cutLists.problems(cluster.Object{}, holder.env.Held()); len(own) > 0 || !isCut(successor) || !isCut(standby) {
		t.Fatalf("the holder has %v, and the standbys must say that their lists are cut", own)
	}
	s.holder = "gw-1"
	holder.env.States = standbysStates
	for _, want := range []bool{true, false} {
		now = now.Add(failsAfter)
		for i, ev := range []*evaluator{holder, successor, standby} {
			if isCut(ev) != want {
				t.Errorf("gw-%d says that its list is cut: %t", i, !want)
			}
		}
	}
}

func TestAStandbyKeepsTheVerdictAcrossAFailover(t *testing.T) {
	s := newSite(1)
	holder, successor, standby := s.join(t), s.join(t), s.join(t)
	s.failAll(holder)
	successor.evaluate(time.Now())
	standby.evaluate(time.Now())
	s.holder = "gw-1"
	if standby.evaluate(time.Now()); len(standby.failures) != 1 {
		t.Errorf("before the successor's next news, the standby has %v", standby.failures)
	}
	successor.board.Edit(func(n *news.News) { *n = news.News{NoVerdicts: true} })
	if standby.evaluate(time.Now()); len(standby.failures) != 1 {
		t.Errorf("while the holder starts, the standby has %v", standby.failures)
	}
	successor.advertise(nil, nil)
	if standby.evaluate(time.Now()); len(standby.failures) > 0 {
		t.Errorf("after the holder has taken it back, the standby has %v", standby.failures)
	}
}

func TestACutListEndsWithItsVIP(t *testing.T) {
	s := newSite(200)
	holder, standby := s.join(t), s.join(t)
	s.failAll(holder)
	for _, want := range []bool{true, false} {
		standby.evaluate(time.Now())
		if got := slices.ContainsFunc(standby.problems(), func(p cluster.Problem) bool { return p.Is(cluster.PartnerListCut) }); got != want {
			t.Errorf("with %d VIPs, the standby says that its list is cut: %t", len(standby.env.States()), got)
		}
		standby.env.States = func() []election.Status { return nil }
	}
}
