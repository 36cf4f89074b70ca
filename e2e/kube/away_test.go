package kube_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	testcluster "github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/host/view"
)

// hostView runs a host's view of the API server, with its saved copy in the folder.
// What was applied is every view that it asked to be.
func hostView(t *testing.T, dir string) (v *view.View, applied func() []cluster.Snapshot, stop func()) {
	t.Helper()
	log, _ := newLog(t)
	client, err := kube.Connect(server.Kubeconfig, "sallyport-test", log)
	if err != nil {
		t.Fatal(err)
	}
	all := &watchedView{}
	v = view.NewView(kube.NewSource(client, ""), dir, "gateway", func() {
		s, _ := v.Snapshot()
		all.deliver(s)
	}, log)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- v.Run(ctx) }()
	stopped := false
	stop = func() {
		cancel()
		if !stopped {
			stopped = true
			if err := await.From(t, ended); err != nil {
				t.Error(err)
			}
		}
	}
	t.Cleanup(stop)
	return v, func() []cluster.Snapshot { return all.since(0) }, stop
}

func TestTheSavedViewServesUntilTheServerAnswers(t *testing.T) {
	api := admin(t)
	api.addNode(t, 1)
	must(t, api.addPod(t.Context(), pod("a", "n1"), "10.244.1.2", "10.0.0.1"))
	addRoute(t, "payments", "192.0.2.10", "203.0.113.0/24")
	dir := t.TempDir()
	_, applied, stop := hostView(t, dir)
	await.True(t, "a view", func() bool { return len(applied()) > 0 })
	stop() // and saved

	up := down(t)
	v, applied, _ := hostView(t, dir)
	await.True(t, "the saved view", func() bool { return len(applied()) > 0 })
	if v.Live() {
		t.Error("a view of a server that is down is called live")
	}
	await.True(t, "the problem", func() bool { return len(v.Problems()) > 0 })
	if p := v.Problems()[0]; !contains(p.Object.Name, server.URL) || !contains(p.Message, "start it") {
		t.Errorf("problem %+v", p)
	}
	up()
	await.True(t, "the live view", v.Live)
	await.True(t, "the problem's end", func() bool { return len(v.Problems()) == 0 })
	addRoute(t, "kyc", "192.0.2.11", "198.51.100.0/24")
	await.True(t, "a new route", func() bool { all := applied(); return routes(all[len(all)-1]) == "kyc payments" })
	for i, s := range applied() {
		if !contains(routes(s), "payments") || pods(s) != "a@n1" || nodes(s) != "n1" {
			t.Errorf("view %d lacks something: routes %q, pods %q, nodes %q", i, routes(s), pods(s), nodes(s))
		}
	}
}

func TestAServerThatGoesAndComesChangesNothing(t *testing.T) {
	api := admin(t)
	api.addNode(t, 1)
	must(t, api.addPod(t.Context(), pod("a", "n1"), "10.244.1.2", "10.0.0.1"))
	addRoute(t, "payments", "192.0.2.10", "203.0.113.0/24")
	v := watch(t, server.Kubeconfig, "n1")
	await.True(t, "the first view", func() bool { return pods(v.last()) == "a@n1" })
	// A list that arrives while the first view is built is in that view, and causes a second one. A single change
	// wakes an idle source only once, so the count begins after one.
	addRoute(t, "kyc", "192.0.2.11", "198.51.100.0/24")
	await.True(t, "the second route", func() bool { return routes(v.last()) == "kyc payments" })
	before := v.delivered()

	up := down(t)
	await.True(t, "the problem", func() bool {
		message, is := v.problem("API server " + server.URL)
		return is && contains(message, "stays in effect")
	})
	up()
	await.True(t, "the problem's end", func() bool { return len(v.Problems()) == 0 })
	if more := v.since(before); len(more) > 0 {
		t.Errorf("%d views although nothing changed: %+v", len(more), more)
	}
	if n := v.log.count("refuses connections"); n != 1 {
		t.Errorf("the same was said %d times", n)
	}
	if n := v.log.count("can be read from the API server again"); n != 1 {
		t.Errorf("its end was said %d times", n)
	}
	must(t, api.addPod(t.Context(), pod("b", "n1"), "10.244.1.3", "10.0.0.1"))
	await.True(t, "a pod made afterwards", func() bool { return pods(v.last()) == "a@n1 b@n1" })
}

// A store that was emptied, or another cluster's, has no nodes; this program runs on one.
func TestAServerWithoutNodesIsNotBelieved(t *testing.T) {
	api := admin(t)
	api.addNode(t, 1)
	must(t, api.addPod(t.Context(), pod("a", "n1"), "10.244.1.2", "10.0.0.1"))
	addRoute(t, "payments", "192.0.2.10", "203.0.113.0/24")
	v := watch(t, server.Kubeconfig, "")
	await.True(t, "the first view", func() bool { return routes(v.last()) == "payments" })
	api.remove(t, "nodes", "", "n1")
	object := "API server " + server.URL
	await.True(t, "the problem", func() bool { message, is := v.problem(object); return is && contains(message, "no node") })
	api.remove(t, "pods", "default", "a")
	kubectl(t, "", "delete", "egressroute", "payments")
	late := watch(t, server.Kubeconfig, "") // started in the middle of it
	await.True(t, "the problem of the late one", func() bool { _, is := late.problem(object); return is })
	if s := v.last(); routes(s) != "payments" || nodes(s) != "n1" || late.delivered() > 0 {
		t.Errorf("routes %q, nodes %q, and %d views of the late one", routes(s), nodes(s), late.delivered())
	}
	api.addNode(t, 2)
	await.True(t, "it is believed again", func() bool {
		return routes(v.last()) == "" && nodes(v.last()) == "n2" && nodes(late.last()) == "n2" && len(v.Problems()) == 0
	})
}

// A restored etcd counts its revisions from those of the backup. The API server accepts a watch from a later one, and is silent.
func TestARestoredEtcdIsListedAgain(t *testing.T) {
	api := admin(t)
	api.addNode(t, 1)
	addRoute(t, "payments", "192.0.2.10", "203.0.113.0/24")
	data := filepath.Join(server.Dir, "etcd")
	backup := filepath.Join(t.TempDir(), "etcd")
	must(t, os.CopyFS(backup, os.DirFS(data)))
	v := watch(t, server.Kubeconfig, "n1") // early, because client-go does not resume a watch that was short and had no event
	await.True(t, "the first view", func() bool { return routes(v.last()) == "payments" })
	for i := range 200 { // more revisions than the API server's start writes
		api.patch(t, "nodes", "", "n1", fmt.Sprintf(`{"metadata":{"labels":{"write":"%d"}}}`, i))
	}
	addRoute(t, "lost", "192.0.2.11", "198.51.100.0/24")
	must(t, api.addPod(t.Context(), pod("lost", "n1"), "10.244.1.2", "10.0.0.1"))
	await.True(t, "the later objects", func() bool { return routes(v.last()) == "lost payments" && pods(v.last()) == "lost@n1" })

	up := down(t)
	must(t, errors.Join(server.Kill(testcluster.Etcd), os.RemoveAll(data), os.CopyFS(data, os.DirFS(backup)), server.Start(testcluster.Etcd)))
	up()
	await.True(t, "the backup's state", func() bool { return routes(v.last()) == "payments" && pods(v.last()) == "" && len(v.Problems()) == 0 })
}
