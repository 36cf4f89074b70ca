package kube_test

import (
	"fmt"
	"net/netip"
	"testing"

	"k8s.io/client-go/features"
	featurestesting "k8s.io/client-go/features/testing"

	"github.com/sallyport/sallyport/cluster/podstore"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/source/kube"
)

func TestAnAgentWatchesFewNodesUnlessTheyAreTooFew(t *testing.T) {
	api := admin(t)
	for n := range 3 {
		api.addNode(t, n+1)
	}
	api.patch(t, "nodes", "", "n1", `{"metadata": {"labels": {"role": "egress"}}}`)
	account := as(t, agentAccount)
	agent := func(node, selector, internal string) *watchedView {
		return watch(t, account, node, func(s *kube.Source) {
			must(t, s.WatchFewNodes(selector, []netip.Prefix{netip.MustParsePrefix(internal)}))
		})
	}
	expect := func(v *watchedView, nth int, want, problem string) {
		t.Helper()
		await.True(t, "a view", func() bool { return v.delivered() > nth })
		if got := v.since(nth)[0]; nodes(got) != want || !contains(fmt.Sprint(got.Problems), problem) {
			t.Errorf("the view has %s and %v, want %s and %s", nodes(got), got.Problems, want, problem)
		}
	}
	worker := agent("n2", "role=egress", "10.0.0.0/8")
	expect(worker, 0, "n1 n2", "[]")
	expect(agent("n1", "role=egress", "10.0.0.0/8"), 0, "n1 n2 n3", "[]")
	expect(agent("n2", "role=typo", "10.0.0.0/8"), 0, "n1 n2 n3", "no Node matched role=typo")
	expect(agent("n2", "role=egress", "10.0.0.0/16"), 0, "n1 n2 n3", "--internal-cidr lacks 10.244.1.0/24")
	worker.SawUnknownSender()
	await.True(t, "all Nodes", func() bool { return nodes(worker.last()) == "n1 n2 n3" })
	expect(worker, worker.delivered()-1, "n1 n2 n3", "from an unknown address")
}

func TestARosterIsFilledWithAndWithoutStreamingLists(t *testing.T) {
	for _, streaming := range []bool{true, false} {
		t.Run(fmt.Sprint(streaming), func(t *testing.T) {
			featurestesting.SetFeatureDuringTest(t, features.WatchListClient, streaming)
			api := admin(t)
			api.addNode(t, 1)
			must(t, api.addPod(t.Context(), pod("a", "n1"), "10.244.1.2", "10.0.0.1"))
			all := podstore.New("n1")
			v := watch(t, as(t, gatewayAccount), "", func(s *kube.Source) { s.KeepPodsIn(all) })
			await.True(t, "the first view", func() bool { return v.delivered() > 0 })
			a, found := all.Find("", "10.244.1.2")
			if !found {
				t.Fatal("the first view came before the pods")
			}
			api.remove(t, "pods", a.Namespace, a.Name)
			await.True(t, "the deletion", func() bool { return all.Len() == 0 })
		})
	}
}
