package partners

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/news"
)

func (h *holder) list(entries ...cluster.Destination) {
	r := cluster.PlannedRoute{Name: "payments", ID: 1, VIPs: []netip.Addr{theVIP}, Destinations: entries}
	for _, d := range entries {
		r.Hosts = append(r.Hosts, d.Host)
	}
	h.setRoutes([]cluster.PlannedRoute{r})
}

func entry(host string, at target, ports ...cluster.Port) cluster.Destination {
	return cluster.Destination{Host: host, CIDR: netip.PrefixFrom(at.to.Addr(), 32), Ports: ports}
}

func TestWhichSilenceNeedsNoEarlierAnswer(t *testing.T) {
	const host = "api.example"
	https := cluster.Port{Protocol: cluster.TCP, First: 443, Last: 443}
	all := cluster.Port{Protocol: cluster.TCP, First: 1, Last: 65535}
	neverOpen := cluster.Port{Protocol: cluster.TCP, First: closed.to.Port(), Last: closed.to.Port()}
	tries := func(h *holder) { h.run(time.Minute, nil, bank) }
	scans := func(h *holder) {
		for i := range uint16(300) {
			h.run(0, nil, target{1, theVIP, netip.AddrPortFrom(bank.to.Addr(), 1+i%20)})
			if got := h.failures(); len(got) > 0 {
				t.Fatalf("a scan gives %v", got)
			}
		}
	}
	for name, c := range map[string]struct {
		entry cluster.Destination
		then  func(*holder)
		fails bool
	}{
		"a hostname's first day":   {entry(host, bank), tries, true},
		"an address with its port": {entry("", bank, https), tries, true},
		"an address with a range":  {entry("", bank, all), tries, true},
		"an address without ports": {entry("", bank), tries, false},
		"a CIDR with a port": {cluster.Destination{CIDR: netip.MustParsePrefix("203.0.113.0/24"),
			Ports: []cluster.Port{https}}, tries, false},
		"an idle route":        {entry(host, bank, https), func(h *holder) { h.run(time.Hour, nil) }, false},
		"a scan of a hostname": {entry(host, bank), scans, false},
		"a scan of a range":    {entry("", bank, all), scans, false},
		"a closed port of a hostname": {entry(host, bank), func(h *holder) {
			h.run(0, []target{bank})
			h.run(time.Hour, nil, closed)
		}, false},
		"a listed port that never was open": {entry("", bank, https, neverOpen), func(h *holder) {
			h.run(0, []target{bank})
			h.run(time.Hour, nil, closed)
		}, false},
		"a hostname's new address": {entry(host, other), func(h *holder) {
			h.run(0, []target{other})
			h.list(entry(host, bank))
			tries(h)
		}, true},
		"a hostname that moves again": {entry(host, bank), func(h *holder) {
			tries(h)
			h.list(entry(host, other))
			h.run(0, nil, other)
		}, true},
	} {
		h := newHolder()
		h.list(c.entry)
		c.then(h)
		if got := h.failures(); (len(got) > 0) != c.fails {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestAStandbyRepeatsTheVerdictOnAPartnerThatNeverAnswered(t *testing.T) {
	first, standby := newHolder(), newHolder()
	first.list(entry("api.example", bank))
	standby.list(entry("api.example", bank))
	first.run(time.Minute, nil, bank)
	standby.adopt(func(netip.Addr) bool { return true }, []news.Failing{first.failures()[0].Failing}, standby.now)
	standby.run(0, nil)
	const want = "203.0.113.9:443 (api.example) answers no new connection: the partner is down, or does not allow 192.0.2.10"
	if got := standby.failures(); len(got) != 1 || !strings.Contains(got[0].problem().Message, want) {
		t.Errorf("the standby has %v", got)
	}
}

func TestTheVerdictSurvivesARecreatedRoute(t *testing.T) {
	h := newHolder()
	h.run(0, []target{bank})
	h.run(time.Minute, nil, bank)
	want := h.failures()
	h.setRoutes(nil)
	h.run(10*time.Second, nil)
	h.route("0.0.0.0/0", "203.0.113.9/32")
	h.run(0, nil)
	if got := h.failures(); len(got) != 1 || !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestTheLedgerSurvivesARestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "answers")
	before := newHolder()
	before.run(0, []target{bank, other})
	before.run(time.Minute, nil, bank)
	if err := (&ledgerFile{path: path}).save(&before.ledger, before.now); err != nil {
		t.Fatal(err)
	}
	restart := func(after time.Duration) (*holder, error) {
		h := newHolder()
		h.now = before.now.Add(after)
		err := (&ledgerFile{path: path}).restore(&h.ledger)
		h.run(0, nil)
		return h, err
	}
	h, err := restart(time.Second)
	if got := h.failures(); err != nil || len(got) != 1 || !slices.Equal(got, before.failures()) {
		t.Errorf("after a restart, the failures are %v (%v)", got, err)
	}
	if h, _ = restart(time.Hour); len(h.failures()) > 0 {
		t.Errorf("an hour later, the failures are still %v", h.failures())
	}
	if h.run(time.Minute, nil, bank, other); len(h.failures()) != 2 {
		t.Errorf("the known targets fail as %v", h.failures())
	}
	for _, damaged := range []string{"", "[{", `[{"known": {"nowhere": 1}}]`, "[null]", `[{"failing": "192.0.2.1:1"}]`} {
		if err := os.WriteFile(path, []byte(damaged), 0o600); err != nil {
			t.Fatal(err)
		}
		if h, _ = restart(0); len(h.failures()) > 0 {
			t.Errorf("%q gives %v", damaged, h.failures())
		}
	}
}
