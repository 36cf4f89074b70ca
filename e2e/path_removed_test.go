package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// Restarts of nftables, Docker and systemd-networkd remove what other programs have made. The running programs put it
// back, on the holder's node and on another, and the partner sees nothing but the VIP meanwhile.
func TestWhatOthersRemoveIsPutBack(t *testing.T) {
	t.Parallel()
	// The masquerade of iptables-legacy outlives a flush of nftables: a packet that is not steered leaves as its node.
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, Masquerade: lab.MasqueradeIptablesLegacy})
	nodes := []int{1, 2}
	for _, j := range nodes {
		w.seenEventually(selected(j), partner, theVIP)
	}
	for _, removal := range []struct{ command, logged string }{
		{"while ip rule del priority 95; do :; done", "ip rule"},
		{"ip route flush table all protocol 83", "route"},
		{"iptables -F FORWARD", ""},
		{"nft flush ruleset", ""},
	} {
		for _, j := range nodes {
			_, err := w.Exec(lab.NodeName(j), "sh", "-c", removal.command)
			w.must(err)
			for _, from := range nodes {
				w.seenEventually(selected(from), partner, theVIP)
			}
		}
		// The next periodic apply would put it back too: the log tells that the program heard of the removal.
		for _, p := range []*lab.Program{w.gateway(1), w.agent(2)} {
			log, err := os.ReadFile(p.Log)
			w.must(err)
			if removal.logged != "" && !strings.Contains(string(log), `restoring them","changed":"`+removal.logged) {
				t.Errorf("%s: the %s does not say that it puts it back:\n%s", removal.command, p.Role, log)
			}
		}
	}
	w.noLeak()
}
