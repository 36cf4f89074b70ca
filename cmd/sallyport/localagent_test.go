package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

func TestStatusHasTheFaultsOfTheHostsAgent(t *testing.T) {
	problems := []cluster.Problem{{Object: cluster.KindNode.Named("n1"), Reason: cluster.Misconfigured, Effect: cluster.Bypass, Message: "leaks"}}
	for name, c := range map[string]struct {
		spoil func(gateway, agent *status.Status)
		want  string
	}{
		"all well":        {func(_, _ *status.Status) {}, wellAlone},
		"a problem":       {func(_, a *status.Status) { a.Problems = problems }, "1 problem:\n  [Misconfigured] Node n1: leaks"},
		"one of both":     {func(g, a *status.Status) { g.Problems, a.Problems = problems, problems }, "1 problem:"},
		"a note":          {func(_, a *status.Status) { a.Notes = problems }, "some pods may use the node's IP"},
		"no rules":        {func(_, a *status.Status) { a.Apply.Error = "no" }, "[applied] [apply-fails] agent on n1: the rules could not be applied"},
		"no agent":        {func(g, a *status.Status) { g.Pods, a.Program = []status.Pod{{Node: "n1"}}, "" }, "[NoAgent] [local-agent-silent] agent on n1: does not answer"},
		"no need for one": {func(g, a *status.Status) { g.Pods, a.Program = []status.Pod{{Node: "n2"}}, "" }, wellAlone},
	} {
		gateway := wellGateway()
		agent := status.Status{Program: "agent", Node: "n1", Live: true, Apply: status.Apply{Done: true}}
		c.spoil(&gateway, &agent)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(agent) }))
		var out strings.Builder
		err := printStatus(&out, withAgentProblems(t.Context(), gateway, server.Listener.Addr().String()), time.Now())
		server.Close()
		if err != nil || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: want %q: %v\n%s", name, c.want, err, &out)
		}
	}
}
