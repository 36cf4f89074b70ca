package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// selectAll writes a route with a podSelector, so that no annotation blocks the pods while it is missing.
func (w leakWorld) selectAll(name, destinations string) {
	w.must(w.Manifests.WriteRoute(name, fmt.Sprintf("{vips: [%s, %q], namespaceSelector: {}, podSelector: {}, destinations: [%s]}", theVIP, theVIP6, destinations)))
}

func TestLeaksOfAReplacedRouteAreHeld(t *testing.T) {
	w := longLeakTest(t)
	w.must(w.Annotate(selected(2), ""))
	w.selectAll("public", fmt.Sprintf(`{cidr: %s/32}, {cidr: "%s/128"}`, families[0].public, families[1].public))
	w.runAgent()
	w.isSteered(selected(2))
	w.deleteRoute()
	w.isHeld(selected(2))
	if notes := fmt.Sprint(w.status(lab.Agent, 2).Notes); !strings.Contains(notes, "EgressRoute public: the route was deleted") {
		t.Errorf("the notes are %s", notes)
	}

	w.must(w.agent(2).Stop())
	w.runAgent()
	w.isHeld(selected(2))

	w.selectAll("wider", `{cidr: 0.0.0.0/0}, {cidr: "::/0"}`)
	w.isSteered(selected(2))

	w.must(w.agent(2).Stop())
	w.must(w.Manifests.Remove("EgressRoute", "", "wider"))
	w.runAgent()
	w.isHeld(selected(2))
	w.seenEventually(selected(2), lab.PublicAddr, w.NodeIP(2))
}
