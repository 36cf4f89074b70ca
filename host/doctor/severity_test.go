package doctor

import (
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestTheSeverityFollowsTheEffect(t *testing.T) {
	for _, c := range []struct {
		object string
		reason cluster.Reason
		effect cluster.Effect
		want   Severity
	}{
		{"VIP 192.0.2.10", cluster.Misconfigured, cluster.Drop, Error},
		{"EgressRoute a", cluster.Misconfigured, cluster.Bypass, Error},
		{"EgressRoute a", cluster.Outdated, cluster.Bypass, Warning},
		{"interface eth0", cluster.Misconfigured, cluster.NoEffect, Warning},
		{"Pod shop/web", cluster.UnknownRoute, cluster.Bypass, Warning},
		{"EgressRoute a", cluster.OverLimit, cluster.Drop, Warning},
		{"routes.yaml", cluster.Unreadable, cluster.NoEffect, Error},
	} {
		h := Host{Problems: []cluster.Problem{{Object: cluster.ObjectOf(c.object), Reason: c.reason, Effect: c.effect}}}
		if found := ownProblems(h); len(found) != 1 || found[0].Severity != c.want {
			t.Errorf("%s with the effect %s: doctor reports %+v, want %s", c.object, c.effect, found, c.want)
		}
	}
}
