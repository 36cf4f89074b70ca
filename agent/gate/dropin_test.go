package gate

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Cilium renames the copy. libcni then appends the drop-in to Cilium's own list, and pods still wait.
func TestPodsWaitBesideAnExclusiveCilium(t *testing.T) {
	c := host(t)
	list := filepath.Join(c.ConfDir, "05-cilium.conflist")
	write(t, list, `{"cniVersion": "0.3.1", "name": "cilium", "plugins": [{"type": "cilium-cni"}]}`)
	write(t, filepath.Join(c.BinDir, "cilium-cni"), "")
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		exclusive := func() string {
			for range 200 {
				_ = os.Rename(filepath.Join(c.ConfDir, File), filepath.Join(c.ConfDir, File+renamedSuffix))
				pass(time.Second)
			}
			return fmt.Sprint(g.Problems())
		}
		open(t, g)
		if said := exclusive(); !strings.Contains(said, "has not used") {
			t.Errorf("before the runtime has used the drop-in, the problems are %s", said)
		}
		var link Link
		if err := json.Unmarshal([]byte(read(t, filepath.Join(c.ConfDir, "cilium", "sallyport.conf"))), &link); err != nil || link.Type != Plugin {
			t.Fatalf("the drop-in has %+v: %v", link, err)
		}
		if err := link.Admit(Newcomer{}); err != nil {
			t.Errorf("with the rules in place: %v", err)
		}
		if said := exclusive(); said != "[]" {
			t.Errorf("after the runtime has used the drop-in, the problems are %s", said)
		}
		if err := g.mark.clear(); err != nil { // as a boot does
			t.Fatal(err)
		}
		if link.Admit(Newcomer{}) == nil {
			t.Error("a pod starts before the rules are in place")
		}
	})
	if err := Remove(c.ConfDir, c.BinDir, c.RunDir); err != nil {
		t.Fatal(err)
	}
	if left := names(t, c.ConfDir); left != "05-cilium.conflist 10-cluster.conflist" {
		t.Errorf("after the removal: %s", left)
	}
}
