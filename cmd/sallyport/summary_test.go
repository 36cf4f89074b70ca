package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/chromium"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/statuspage"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
)

// troubledGateway has 1,000 routes with one problem each, and six more problems with other causes.
func troubledGateway(vips int) status.Status {
	s := wellGateway()
	s.VIPs = nil
	vip := netip.MustParseAddr("192.0.2.10")
	for i := range vips {
		s.VIPs = append(s.VIPs, status.VIP{Addr: vip, Holder: fmt.Sprint("gw-", 1+i%2), Replicas: 3, Voters: []string{"gw-0", "gw-1", "gw-2"}})
		vip = vip.Next()
	}
	for i := range 1000 {
		name := fmt.Sprint("tenant-", i)
		vip = vip.Next()
		s.Routes = append(s.Routes, status.Route{Name: name, VIP: vip})
		s.Problems = append(s.Problems, cluster.VIPNotConfigured.On(cluster.KindRoute.Named(name), "no gateway holds "+vip.String()))
	}
	for i, kind := range []*cluster.ProblemKind{
		cluster.AnnotationUnknownRoute, cluster.NamespaceUnknown, cluster.NamespaceNotAllowed,
		cluster.AnnotationMisspelt, cluster.AnnotationAsLabel, cluster.PodNodeUnknown,
	} {
		s.Problems = append(s.Problems, kind.On(cluster.KindPod.Named("shop/web"), "there is no EgressRoute "+"abcdef"[i:i+1]))
	}
	return s
}

func TestTheFirstScreenOfStatus(t *testing.T) {
	for vips, holder := range map[int]string{1: "192.0.2.10 gw-1", 30: "gw-2 15 192.0.2.11, 192.0.2.13,", 1000: "gw-2 500 192.0.2.11,"} {
		s := troubledGateway(vips)
		var out strings.Builder
		if err := printStatus(&out, s, time.Now()); err != nil {
			t.Fatal(err)
		}
		screen := strings.Join(strings.Split(out.String(), "\n")[:15], "\n")
		for _, want := range []string{"1006 problems:", "and 999 like it: tenant-1,", "there is no EgressRoute b", "and 3 other causes", holder} {
			if !strings.Contains(strings.Join(strings.Fields(screen), " "), want) {
				t.Errorf("%d VIPs: the first screen lacks %q:\n%s", vips, want, screen)
			}
		}
		for _, p := range s.Problems {
			if !strings.Contains(out.String(), p.String()) {
				t.Fatalf("%d VIPs: status has lost the problem %s", vips, p)
			}
		}
	}
}

func TestTheFirstScreenOfThePage(t *testing.T) {
	served := statuspage.New(func(context.Context) statuspage.View {
		return statuspage.BuildView(troubledGateway(30), statuspage.Site{Periods: func(netip.Addr) []election.Period { return nil }})
	})
	mux := http.NewServeMux()
	mux.HandleFunc("/", served.Document)
	mux.HandleFunc("/events", served.Events)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	p := chromium.Open(t, exec.Command, server.URL)
	var seen struct {
		Verdict string
		Bottom  float64
		Open    bool
	}
	if err := errors.Join(p.Resize(1280, 720), p.Await(`document.querySelectorAll("#holders .card").length === 2`),
		p.Eval(`document.querySelector("#vips summary").click(); draw(); ({Verdict: $("verdict").textContent,
			Bottom: $("holders").getBoundingClientRect().bottom, Open: document.querySelector("#vips details").open})`, &seen), p.Legible()); err != nil {
		t.Fatal(err)
	}
	if seen.Verdict != "1,006 problems with 7 causes" || seen.Bottom > 540 || !seen.Open || len(p.Complaints()) > 0 {
		t.Errorf("the first screen has %+v, and the browser complains of %q", seen, p.Complaints())
	}
}

func TestDoctorPrintsALostQuorumOnce(t *testing.T) {
	gateway := doctor.Host{Program: "gateway", Node: "n1", Live: true}
	agent := doctor.Host{Program: "agent", Node: "n1", Live: true, Paths: []doctor.Path{{To: netip.MustParseAddr("198.51.100.1")}}}
	for _, v := range troubledGateway(30).VIPs {
		gateway.VIPs = append(gateway.VIPs, doctor.VIP{Addr: v.Addr, Voters: 1, Replicas: 3})
		vip := cluster.KindVIP.Named(v.Addr.String())
		gateway.Problems = append(gateway.Problems, cluster.Problem{Object: vip, Message: "follow " + vip.String() + ": refused"})
		agent.Paths = append(agent.Paths, doctor.Path{To: v.Addr})
	}
	var out strings.Builder
	printDoctor(&out, doctor.Examine([]doctor.Host{gateway, agent}, nil), false)
	for _, once := range []string{"no quorum", "refused", "way to", "also: 192.0.2.11-192.0.2.39\n", "no ping", "198.51.100.1: no ping"} {
		if strings.Count(out.String(), once) != 1 {
			t.Errorf("want %q once:\n%s", once, &out)
		}
	}
}
