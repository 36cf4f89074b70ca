package lastview

import (
	"bytes"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

// Release 0.2.0 rejects a view with a field that it does not know.
func TestOnlyAPoolNeedsANewField(t *testing.T) {
	a, b, six := netip.MustParseAddr("192.0.2.11"), netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("2001:db8:2::10")
	for _, c := range []struct {
		vips []netip.Addr
		pool bool
	}{{[]netip.Addr{six}, false}, {[]netip.Addr{a, six}, false}, {[]netip.Addr{a, b}, true}, {[]netip.Addr{a, b, six}, true}} {
		file := filepath.Join(t.TempDir(), "view")
		if err := Save(file, cluster.Snapshot{Routes: []cluster.Route{{Name: "r", VIPs: c.vips}}}); err != nil {
			t.Fatal(err)
		}
		if text, err := os.ReadFile(file); err != nil || bytes.Contains(text, []byte(`"VIPs"`)) != c.pool {
			t.Errorf("%v is saved as %s, %v", c.vips, text, err)
		}
		if view, err := Restore(file); err != nil || !slices.Equal(view.Routes[0].VIPs, c.vips) {
			t.Errorf("%v is restored as %+v, %v", c.vips, view.Routes, err)
		}
	}
}

func TestZonesAreSavedOnlyWithAPool(t *testing.T) {
	a, b := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
	for want, vips := range map[string][]netip.Addr{"": {a}, "east": {a, b}} {
		file := filepath.Join(t.TempDir(), "view")
		view := cluster.Snapshot{Routes: []cluster.Route{{Name: "r", VIPs: vips}}, Nodes: []cluster.Node{{Name: "n1", Zone: "east"}}}
		if err := Save(file, view); err != nil || view.Nodes[0].Zone != "east" {
			t.Fatalf("saving has left %+v, %v", view.Nodes, err)
		}
		if text, err := os.ReadFile(file); err != nil || bytes.Contains(text, []byte("Zone")) != (want != "") {
			t.Errorf("with %v the view is saved as %s, %v", vips, text, err)
		}
		if view, err := Restore(file); err != nil || view.Nodes[0].Zone != want {
			t.Errorf("with %v the nodes are restored as %+v, %v", vips, view.Nodes, err)
		}
	}
}
