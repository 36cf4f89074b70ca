package cni

import (
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Cilium in a chaining mode makes its list from the first configuration, at each start.
func TestAChainedCiliumCopiesTheGate(t *testing.T) {
	c := host(t)
	in := func(name string) string { return filepath.Join(c.ConfDir, name) }
	const original = `{"cniVersion": "0.4.0", "name": "aws-cni", "plugins": [{"type": "bridge", "mtu": 9001}]}`
	write(t, in("10-aws.conflist.cilium_bak"), original)
	write(t, in("05-cilium.conflist"), strings.Replace(original, "}]", `}, {"type": "cilium-cni"}]`, 1))
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		write(t, in("05-cilium.conflist"), read(t, in(File)))
		write(t, in("10-aws.conflist.cilium_bak"), strings.Replace(original, "9001", "1500", 1))
		pass(checkEvery)
		ours := read(t, in(File))
		if !strings.Contains(ours, "1500") || strings.Count(ours, `"cilium-cni"`) != 1 || strings.Count(ours, `"`+Plugin+`"`) != 1 {
			t.Errorf("after a change of the original:\n%s", ours)
		}
		if link, _ := pluginConfIn([]byte(ours)); link.checkCopyIsCurrent() != nil {
			t.Errorf("the plugin says: %v", link.checkCopyIsCurrent())
		}
	})
	if err := Remove(c.ConfDir, c.BinDir, c.RunDir); err != nil {
		t.Fatal(err)
	}
	if left := read(t, in("05-cilium.conflist")); strings.Contains(left, Plugin) || !strings.Contains(left, "cilium-cni") {
		t.Errorf("Cilium's list after the removal:\n%s", left)
	}
}
