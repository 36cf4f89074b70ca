package conditions

import (
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

func TestReadyFollowsOutages(t *testing.T) {
	noRoute := cluster.Routing.WithSubject("203.0.113.0/24")
	stopped := cluster.Outage{Harm: cluster.Forwarding.OfFamily(inet.IPv4)}
	// Each letter is a second. In faults, x has the outage and the other holder's faults, and m moves the first VIP here.
	for name, c := range map[string]struct {
		own           cluster.Outage
		told          cluster.Faults // by the holder of the pool's second VIP
		faults, ready string
	}{
		"it lasts, and ends":                {stopped, 0, ".xxxxxx..", "TTTTTFFTT"},
		"a retreat ends it":                 {stopped, 0, ".xxxm....", "TTTTTTTTT"},
		"the next holder has it too":        {stopped, 0, "xxxxxm.....xx", "TTTTFFFFFFFFF"},
		"the next holder is healthy":        {stopped, 0, "xxxxxm.............", "TTTTFFFFFFFFFFFFFTT"},
		"a rollout follows the repair":      {stopped, 0, "xxxxxm....m...m....", "TTTTFFFFFFFFFFFFFTT"},
		"a standby's stale verdict":         {stopped, 0, "xxxxx.mx..", "TTTTFTTTTT"},
		"old evidence":                      {cluster.Outage{Harm: cluster.Firewall.OfAll(), Stale: true}, 0, "xxxxxx", "TTTTTT"},
		"the other family":                  {cluster.Outage{Harm: cluster.Forwarding.OfFamily(inet.IPv6)}, 0, "xxxxxx", "TTTTTT"},
		"another route":                     {cluster.Outage{Harm: noRoute.Of(lowest), Route: "kyc"}, 0, "xxxxxx", "TTTTTT"},
		"only a standby has it":             {cluster.Outage{Harm: noRoute.Of(other)}, cluster.Credentials, "xxxxxx", "TTTTTT"},
		"the other holder shares it":        {cluster.Outage{Harm: noRoute.Of(other)}, noRoute, "xxxxxx.", "TTTTFFT"},
		"the other holder forwards nothing": {cluster.Outage{Route: "kyc"}, cluster.Forwarding, "xxxxxx.", "TTTTFFT"},
		"the pods' nodes":                   {cluster.Outage{Route: "payments", Lasting: true, Cause: "n4"}, 0, ".x.", "TFT"},
	} {
		s := taken(sight("payments", lowest), other)
		route := Route{Name: "payments", Generation: 3, VIPs: []netip.Addr{lowest, other}}
		var outages Outages
		got := ""
		for i, event := range c.faults {
			now := noon.Add(time.Duration(i) * time.Second)
			s.Outages = nil
			switch event {
			case 'x':
				s.Outages = outages.Observe(s, []cluster.Outage{c.own}, map[netip.Addr]cluster.Faults{other: c.told}, now)
			case 'm':
				s.VIPs[1].Since = now
			}
			for _, change := range Changes(s, []Route{route}, now) {
				route.Status = change.Status
			}
			got += string(route.Status.Ready.Status[0])
			if (route.Status.Dropping.Status != "") == (route.Status.Ready.Status == True) {
				t.Errorf("%s, second %d: Ready and Dropping disagree: %+v", name, i, route.Status)
			}
		}
		if got != c.ready {
			t.Errorf("%s: Ready is %s, want %s", name, got, c.ready)
		}
	}
}
