package doctor

import (
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestTheSeverityFollowsTheEffect(t *testing.T) {
	for kind, want := range map[*cluster.ProblemKind]Severity{
		cluster.ForwardingOff: Error, cluster.CNIHidesDNS: Error, cluster.AgentLacksBlock: Warning, cluster.TunnelPortClash: Warning,
		cluster.AnnotationUnknownRoute: Warning, cluster.FarOverBandwidth: Warning, cluster.FileUnreadable: Error,
	} {
		h := Host{Live: true, Problems: []cluster.Problem{kind.On(cluster.Object{Name: "it"}, "is wrong")}}
		if found := Examine([]Host{h}, nil).Findings; len(found) != 1 || found[0].Severity != want || found[0].Code != kind.Code {
			t.Errorf("%s: doctor reports %+v, want %s", kind.Code, found, want)
		}
	}
}
