package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// An agent reads the fence to remove the VIP of a gateway that hangs.
// It would remove a held VIP if it took an open fence for closed.
func TestAgentsAndFencesOfTheLastReleaseAndOfTodayWorkTogether(t *testing.T) {
	repeats(t, "TestAnUpgradeAndARollbackBreakNothing", "TestADeadHolderIsSilent")
	t.Parallel()
	old := lastRelease(t)
	for name, role := range map[string]lab.Role{"old agents": lab.Agent, "old gateways": lab.Gateway} {
		t.Run(name, func(t *testing.T) {
			const reaped = "removed a stale VIP"
			w := newWorld(t, lab.Options{GatewayArgs: []string{"--timing", "wan"}})
			nodes := w.Options.GatewayNodes
			for _, r := range []lab.Role{lab.Agent, lab.Gateway} { // the agents first, so that they see the claim
				for _, j := range nodes {
					_, err := w.StartOf(map[bool]string{true: old, false: binary}[r == role], r, j)
					w.must(err)
				}
			}
			w.awaitReady()
			holder := w.holder()
			for _, j := range nodes {
				w.seenEventually(selected(j), partner, theVIP)
			}
			w.agree(nodes)
			agent, err := w.Program(lab.Agent, holder)
			w.must(err)
			log, err := os.ReadFile(agent.Log)
			w.must(err)
			if strings.Contains(string(log), reaped) {
				t.Fatalf("the agent has removed the VIP of a gateway that holds it:\n%s", log)
			}

			w.must(w.gateway(holder).Pause())
			w.logs(lab.Agent, holder, reaped)
			w.awaitHolder(w.Others(holder)...)
			w.seenEventually(selected(holder), partner, theVIP)
			w.must(w.gateway(holder).Continue())
			w.noLeak()
		})
	}
}
