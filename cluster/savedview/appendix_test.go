package savedview

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestLimitsAreSavedWhereReleasesDoNotLook(t *testing.T) {
	file := filepath.Join(t.TempDir(), "view")
	body := func(limits cluster.Limits) []byte {
		if err := Save(file, cluster.Snapshot{Routes: []cluster.Route{{Name: "batch", RouteOptions: cluster.RouteOptions{Limits: limits}}}}); err != nil {
			t.Fatal(err)
		}
		if s, err := Restore(file); err != nil || s.Routes[0].Limits != limits {
			t.Fatalf("the limits %v are restored as %+v: %v", limits, s.Routes, err)
		}
		raw, _ := os.ReadFile(file)
		return raw[bytes.IndexByte(raw, '\n'):]
	}
	if with := body(cluster.Limits{Megabits: 30, ConnectionsPerPod: 5}); !bytes.HasPrefix(with, body(cluster.Limits{})) {
		t.Errorf("limits change the part that releases read: %s", with)
	}
}

func TestMisspeltKeysAreSavedWhereReleasesDoNotLook(t *testing.T) {
	file := filepath.Join(t.TempDir(), "view")
	body := func(ofPod, ofNamespace string) []byte {
		pods := []cluster.Pod{{Namespace: "shop", Name: "shop", MisspeltKey: ofPod}, {Namespace: "other", Name: "shop"}}
		if err := Save(file, cluster.Snapshot{Pods: pods, Namespaces: []cluster.Namespace{{Name: "shop", MisspeltKey: ofNamespace}}}); err != nil {
			t.Fatal(err)
		}
		if s, err := Restore(file); err != nil || s.Pods[0].MisspeltKey != ofPod || s.Pods[1].MisspeltKey != "" || s.Namespaces[0].MisspeltKey != ofNamespace {
			t.Fatalf("the keys %q and %q are restored as %+v: %v", ofPod, ofNamespace, s, err)
		}
		raw, _ := os.ReadFile(file)
		return raw[bytes.IndexByte(raw, '\n'):]
	}
	if with := body("sallyport.dev/route", "sallyport.dev/egress"); !bytes.HasPrefix(with, body("", "")) {
		t.Errorf("misspelt keys change the part that releases read: %s", with)
	}
}

func TestLabelsOfNodesAreSavedWhereReleasesDoNotLook(t *testing.T) {
	file := filepath.Join(t.TempDir(), "view")
	body := func(labels map[string]string) []byte {
		if err := Save(file, cluster.Snapshot{Nodes: []cluster.Node{{Name: "n1", Labels: labels}, {Name: "n2"}}}); err != nil {
			t.Fatal(err)
		}
		if s, err := Restore(file); err != nil || !maps.Equal(s.Nodes[0].Labels, labels) || s.Nodes[1].Labels != nil {
			t.Fatalf("the labels %v are restored as %+v: %v", labels, s.Nodes, err)
		}
		raw, _ := os.ReadFile(file)
		return raw[bytes.IndexByte(raw, '\n'):]
	}
	if with := body(map[string]string{"egress": "pci"}); !bytes.HasPrefix(with, body(nil)) {
		t.Errorf("labels change the part that releases read: %s", with)
	}
}
