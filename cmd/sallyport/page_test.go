package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/chromium"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/statuspage"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/status"
)

// pageServer serves the status page of a made-up gateway, to those who have its token.
type pageServer struct {
	*httptest.Server

	page    *statuspage.Page
	view    atomic.Pointer[statuspage.View]
	streams atomic.Int32
}

const pageToken = "correct-horse-battery-staple"

func servePage(t *testing.T) *pageServer {
	s := &pageServer{}
	s.page = statuspage.New(func(context.Context) statuspage.View { return *s.view.Load() })
	s.show(func(*status.Status, *statuspage.Site) {})
	mux := http.NewServeMux()
	mux.HandleFunc("/", s.page.Document)
	mux.HandleFunc("/events", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+pageToken {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		s.streams.Add(1)
		defer s.streams.Add(-1)
		s.page.Events(w, r)
	})
	s.Server = httptest.NewServer(mux)
	t.Cleanup(s.Close)
	return s
}

// show makes the page show gw-0, which holds the VIP of three routes, after a change.
func (s *pageServer) show(change func(*status.Status, *statuspage.Site)) {
	vip := netip.MustParseAddr("192.0.2.10")
	started := time.Now().Add(-time.Hour)
	gateway := status.Status{
		Program: "gateway", Name: "gw-0", Node: "n0", Live: true, Apply: status.Apply{Done: true}, Started: started,
		VIPs: []status.VIP{{
			Addr: vip, Holder: "gw-0", Held: true, Replicas: 3, Voters: []string{"gw-0", "gw-1", "gw-2"},
			Routes:      []string{"kyc", "ledger", "payments"},
			Replication: &status.Replication{Standbys: []status.Standby{{Name: "gw-1", InSync: true}}},
		}},
	}
	site := statuspage.Site{Port: 9871, Periods: func(netip.Addr) []election.Period {
		return []election.Period{{Holder: "gw-0", From: started}}
	}}
	for i, cidr := range []string{"198.51.100.0/25", "2001:db8:7::/48", "203.0.113.9/32"} {
		name := gateway.VIPs[0].Routes[i]
		gateway.Routes = append(gateway.Routes, status.Route{Name: name, VIP: vip})
		site.Routes = append(site.Routes, cluster.PlannedRoute{Name: name,
			Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}}})
		site.Gateways = append(site.Gateways, status.Gateway{Name: fmt.Sprint("gw-", i),
			Addr: netip.MustParseAddr(fmt.Sprint("2001:db8::", i+1))})
	}
	change(&gateway, &site)
	s.view.Store(new(statuspage.BuildView(gateway, site)))
	s.page.Changed()
}

func TestThePageAnswersAnOperatorsQuestions(t *testing.T) {
	server := servePage(t)
	p := chromium.Open(t, exec.Command, server.URL)
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	route := cluster.KindRoute.Named
	standby := func(s *status.Status, _ *statuspage.Site) {
		s.VIPs[0].Holder = "gw-1"
		s.VIPs[0].Held = false
	}
	must(p.Resize(1100, 900), p.Await(`document.activeElement === $("token")`), p.GiveToken(pageToken), p.Await(chromium.Live))
	must(p.Eval(`window.old = true; location.reload()`, nil), p.Await(`!window.old && `+chromium.Live))
	must(p.Eval(`window.cell = (route, name) => document.querySelector("[data-route=" + route + "] [data-name=" + name + "]")`, nil))

	for _, c := range []struct {
		name   string
		change func(*status.Status, *statuspage.Site)
		want   string
	}{
		{"each failing partner comes before old mistakes, with local times", func(s *status.Status, _ *statuspage.Site) {
			s.Problems = []cluster.Problem{
				cluster.ObjectInvalid.On(route("a"), "old"),
				cluster.FileUnreadable.On(route("b"), "old"),
				cluster.ObjectDuplicated.On(route("c"), "old"),
				cluster.PartnerStoppedAnswering.On(route("kyc"), "198.51.100.7:443 is silent since 2027-01-15T08:00:02Z"),
				cluster.PartnerStoppedAnswering.On(route("payments"), "203.0.113.9:443 is silent"),
			}
		}, `/^5 problems\n[^]*kyc[^]*198.51.100.7:443 is silent since Jan 1[^]*payments[^]*203.0.113.9[^]*2 other causes/.test($("problems").innerText)`},
		{"a route that was never answered is not green", func(s *status.Status, _ *statuspage.Site) {
			s.Routes[0].Connects.Tried = 84
		}, `cell("kyc", "Health").innerText + cell("kyc", "Partner").innerText === "no answer yet0 of 84 answered" &&
!cell("kyc", "Health").querySelector(".good") && cell("ledger", "Health").querySelector(".good")`},
		{"a partner whose SYN-ACKs reach no pod has answered", func(s *status.Status, _ *statuspage.Site) {
			s.Routes[0].Connects.Tried = 84
			s.Routes[0].Partner = status.PartnerOK
		}, `cell("kyc", "Health").innerText + cell("kyc", "Partner").innerText === "readyok"`},
		{"a standby links to the holder", standby, `document.querySelector("#holders a")?.href === "http://[2001:db8::2]:9871/"`},
		{"a cut list hides no route", func(s *status.Status, site *statuspage.Site) {
			standby(s, site)
			s.Problems = []cluster.Problem{cluster.PartnerListCut.On(cluster.KindGateway.Named("n0"), "is cut")}
		}, `cell("kyc", "Health").innerText === "unknown: the list is cut"`},
		{"a missing gateway has its name", func(s *status.Status, _ *statuspage.Site) { s.VIPs[0].Voters = []string{"gw-0", "gw-1"} },
			`$("missing")?.innerText === "Missing gateways: gw-2."`},
		{"a starting gateway does not miss itself", func(s *status.Status, _ *statuspage.Site) {
			s.VIPs[0] = status.VIP{Addr: s.VIPs[0].Addr, Replicas: 3, Routes: s.VIPs[0].Routes}
		}, `$("verdict").innerText.endsWith("Missing gateways: gw-1, gw-2.")`},
		{"a long name leaves room, and hostnames have a heading", func(s *status.Status, _ *statuspage.Site) {
			s.Routes = append(s.Routes, status.Route{Name: strings.Repeat("x", 94)})
			s.Names = []dnscache.Entry{{Host: "api.example"}}
		}, `$("hosts").innerText.startsWith("Hostnames") && $("routes").scrollWidth === $("routes").clientWidth`},
		{"of 600 routes the failing one is listed", func(s *status.Status, _ *statuspage.Site) {
			for i := range 597 {
				s.Routes = append(s.Routes, status.Route{Name: fmt.Sprint("team-", i)})
			}
			s.Problems = []cluster.Problem{cluster.PartnerStoppedAnswering.On(route("team-99"), "is silent")}
		}, `cell("team-99", "Health")?.innerText === "PartnerFails" && $("routes").innerText.includes("and 100 more")`},
		{"all is well again", func(*status.Status, *statuspage.Site) {}, `$("verdict").className === "good"`},
	} {
		t.Log(c.name)
		server.show(c.change)
		must(p.Await(c.want))
	}

	for _, dark := range []bool{false, true} {
		must(p.Dark(dark), p.Await(labelsHaveContrast))
	}
	must(p.Legible(), p.Await(`$("filter").getBoundingClientRect().bottom < 200`))
	for filter, want := range map[string]string{
		"203.0.113.9": "payments", "198.51.100.77": "kyc", "198.51.100.200": "", "2001:DB8:7::5": "ledger", "2001:db8:8::5": "",
		"198.51": "kyc",
	} {
		must(p.Eval(fmt.Sprintf(`$("filter").value = %q; $("filter").dispatchEvent(new Event("input"))`, filter), nil),
			p.Await(fmt.Sprintf(`[...document.querySelectorAll("[data-route]")].map(r => r.dataset.route).join() === %q`, want)),
			p.Await(`$("routes").getBoundingClientRect().top < innerHeight / 2`))
	}

	t.Log("a hidden tab leaves its connection to others, and a reader beyond the limit is told why it waits")
	const setHidden = `Object.defineProperty(document, "hidden", {value: %t, configurable: true}); document.dispatchEvent(new Event("visibilitychange"))`
	must(p.Eval(`$("filter").value = ""; `+fmt.Sprintf(setHidden, true), nil))
	await.True(t, "no open stream", func() bool { return server.streams.Load() == 0 })
	others, leave := context.WithCancel(t.Context())
	defer leave()
	for range 32 {
		request, _ := http.NewRequestWithContext(others, http.MethodGet, server.URL+"/events", nil)
		request.Header.Set("Authorization", "Bearer "+pageToken)
		response, err := server.Client().Do(request)
		must(err)
		defer response.Body.Close()
	}
	must(p.Eval(fmt.Sprintf(setHidden, false), nil), p.Await(`$("link").innerText.includes("32 status pages are already open")`))
	must(p.Await(`cell("payments", "Health").innerText === "unknown"`))
	leave()
	must(p.Await(chromium.Live))
}

// labelsHaveContrast is true if a timeline's label has the contrast of WCAG AA on each holder's colour.
const labelsHaveContrast = `[0, 1, 2, 3, 4, 5].every(i => {
	const label = document.querySelector(".bar .tenure");
	label.style.background = "var(--h" + i + ")";
	const light = colour => colour.match(/\d+/g).slice(0, 3).map(n => ((n / 255 + .055) / 1.055) ** 2.4)
		.reduce((sum, n, i) => sum + n * [.2126, .7152, .0722][i], .05);
	const style = getComputedStyle(label), ratio = light(style.color) / light(style.backgroundColor);
	return Math.max(ratio, 1 / ratio) >= 4.5;
})`

func TestDashboardFindsThePageOfItsHost(t *testing.T) {
	server := servePage(t)
	_, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	t.Setenv("KUBECONFIG", t.TempDir()+"/none")
	run := func(defaultAddr string, args ...string) (string, error) {
		var out strings.Builder
		cmd := dashboardCommand()
		cmd.SetOut(&out)
		cmd.SetErr(io.Discard)
		cmd.SetArgs(append([]string{}, args...))
		err := errors.Join(cmd.Flags().Lookup("http").Value.Set(defaultAddr), cmd.ExecuteContext(t.Context()))
		return out.String(), err
	}
	for _, args := range [][]string{{}, {"--http", ":" + port}, {"--http", "0.0.0.0:" + port}} {
		if out, err := run("127.0.0.1:"+port, args...); err != nil || out != server.URL+"/\n" {
			t.Errorf("dashboard %v prints %q (%v)", args, out, err)
		}
	}
	server.Close()
	if _, err := run("127.0.0.1:" + port); err == nil || !strings.Contains(err.Error(), "--http") {
		t.Errorf("without a gateway and a kubeconfig, the error is %v", err)
	}
}
