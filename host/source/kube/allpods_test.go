package kube

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/podstore"
)

func TestPodsReachTheRosterPageByPage(t *testing.T) {
	pod := func(name, addr string) corev1.Pod {
		return corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}, Status: corev1.PodStatus{PodIP: addr}}
	}
	pages := map[string]*corev1.PodList{
		"":     {ListMeta: metav1.ListMeta{Continue: "next"}, Items: []corev1.Pod{pod("a", "10.0.0.1")}},
		"next": {Items: []corev1.Pod{pod("b", "10.0.0.2")}},
	}
	pods := podstore.New("n1")
	s := NewSource(nil, "")
	s.KeepPodsIn(pods)
	store := s.pods.(*allPods)
	views := 0
	store.changed = func() { views++ }
	list := func() error {
		all, err := inPages(func(_ context.Context, o metav1.ListOptions) (runtime.Object, error) {
			if o.Limit == 0 || o.ResourceVersion != "" {
				t.Errorf("the API server may answer %+v with all pods at once", o)
			}
			return pages[o.Continue], nil
		}, store.Transformer())(t.Context(), metav1.ListOptions{ResourceVersion: "0"})
		if err != nil {
			return err
		}
		items, _ := meta.ExtractListWithAlloc(all)
		return store.Replace([]any{items[0], items[1]}, "")
	}
	expect := func(what string, err error, wantViews, wantProblems int) {
		t.Helper()
		pods.UpdateView(cluster.Snapshot{}, nil)
		_, problems, read := store.values()
		if _, found := pods.Find("", "10.0.0.2"); err != nil || !read || !found || views != wantViews || len(problems) != wantProblems {
			t.Errorf("after %s: error %v, pod found %t, %d views, problems %v", what, err, found, views, problems)
		}
	}
	expect("the list", list(), 1, 0)
	expect("an unselected pod", store.Add(new(pod("c", "10.0.0.3"))), 1, 0)
	expect("its deletion", store.Delete(new(pod("c", "10.0.0.3"))), 1, 0)
	pages["next"].Items[0] = pod("b", "nonsense")
	expect("an invalid version", store.Update(&pages["next"].Items[0]), 2, 1)
	expect("a list with that version", list(), 2, 1)
	expect("a valid version", store.Update(new(pod("b", "10.0.0.2"))), 3, 0)
}
