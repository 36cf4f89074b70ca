package trace

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// wellCall is a call that is answered.
func wellCall() Facts {
	to, list := cluster.Packet{Dst: vip, Protocol: cluster.TCP, Port: 443}, []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}
	call := cluster.CallbackExplanation{
		Routes: []string{"payments"}, From: list, Service: "shop/hooks", Admitted: list, Pods: []netip.AddrPort{netip.MustParseAddrPort("10.244.1.10:8443")},
	}
	holder := Gateway{
		Common: Common{Node: "n1", Live: true}, Name: "gw-0", Configured: true, Held: true, Holder: "gw-0", Voters: []string{"gw-0", "gw-1"}, Quorum: 2,
		Inbound: &call, AssignedAddrs: []netip.Addr{vip}, FenceOpenFor: map[netip.Addr]time.Duration{vip: time.Second},
	}
	standby := holder
	standby.Name, standby.Held, standby.Inbound = "gw-1", false, &cluster.CallbackExplanation{}
	return Facts{Question: Question{From: netip.MustParseAddr("198.51.100.7"), Packet: to}, Gateways: []Gateway{standby, holder}}
}

func TestACallIsAnsweredOrItIsSaidWhyNot(t *testing.T) {
	for _, test := range []struct {
		name        string
		spoil       func(f *Facts, holder *Gateway)
		step, found string // of the first that is wrong
	}{
		{"well", func(*Facts, *Gateway) {}, "", ""},
		{"no route", func(_ *Facts, h *Gateway) { h.Inbound = &cluster.CallbackExplanation{} }, "consent", "192.0.2.10 is the VIP of no EgressRoute"},
		{"no consent", func(_ *Facts, h *Gateway) { h.Inbound.From = nil }, "consent", "payments has no callback on port 443/tcp"},
		{"no Service", func(_ *Facts, h *Gateway) { h.Inbound.Service = "" }, "service", "no Service uses port 443/tcp"},
		{"refused", func(_ *Facts, h *Gateway) {
			h.Inbound.Service, h.Inbound.RefusedServices = "", []string{"Service shop/hooks: the route does not admit it"}
		}, "service", "does not admit it"},
		{"not listed", func(f *Facts, _ *Gateway) { f.Question.From = netip.MustParseAddr("203.0.113.1") }, "caller", "203.0.113.1 is not among the allowed callers: 198.51.100.0/24"},
		{"not listed by the Service", func(_ *Facts, h *Gateway) { h.Inbound.Admitted = nil }, "caller", "allows fewer callers than the route"},
		{"nobody ready", func(_ *Facts, h *Gateway) { h.Inbound.Pods = nil }, "ready pods", "no pod of Service shop/hooks is ready"},
		{"nobody holds", func(f *Facts, h *Gateway) {
			f.Gateways[0].Inbound = h.Inbound
			f.Gateways[0].Holder, h.Holder, h.Held = "", "", false
		}, "holder", "no gateway holds 192.0.2.10"},
		{"not in the kernel", func(_ *Facts, h *Gateway) { h.PendingFilter = missing(true, "set callers", "element missing") }, "admission", "set callers"},
		{"no way to the pod", func(_ *Facts, h *Gateway) { h.PendingTunnel.Routes = []string{"add route"} }, "gateway's tunnel", "add route"},
		{"no address", func(_ *Facts, h *Gateway) { h.AssignedAddrs = nil }, "address", "no interface"},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := wellCall()
			test.spoil(&f, &f.Gateways[1])
			r := Walk(f)
			for _, s := range r.Steps {
				if !slices.Contains(CallSteps, s.Name) || s.Verdict != OK && s.Cure == "" {
					t.Errorf("step %+v", s)
				}
			}
			switch {
			case !r.Complete || r.From != f.Question.From.String() || r.Pod != "":
				t.Errorf("%+v", r)
			case test.step == "" && r.FirstWrong == 0 && len(r.Steps) >= 9:
			case r.FirstWrong == 0 || r.Steps[r.FirstWrong-1].Name != test.step || !strings.Contains(r.Steps[r.FirstWrong-1].Found, test.found):
				t.Errorf("%+v", r)
			}
		})
	}
}

func TestACallThatNobodyTellsOfIsNotWell(t *testing.T) {
	f := wellCall()
	f.Gateways[1].Inbound = nil // it has no cluster state yet
	none := wellCall()
	none.Gateways, none.Silent = nil, []Silent{{"gateway", "n1", "refused"}}
	for _, f := range []Facts{f, none} {
		if r := Walk(f); r.Complete || r.FirstWrong != 0 || len(r.Unchecked()) == 0 {
			t.Errorf("%+v", r)
		}
	}
}
