package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/processor"
)

// The most that a tenant can cost.
const (
	mostCopies = 1 // another's new pod waits for no longer than so many copies of the changed pods take
	mostMemory = 100 << 20
)

// One namespace does the worst that the API allows, in pods that no route admits: hundreds of them with
// as many labels and as long annotations as there may be, changed a thousand times.
func TestATenantCostsOthersNothing(t *testing.T) {
	away := httptest.NewServer(http.NotFoundHandler()) // what happens is put into the tables here
	defer away.Close()
	client, err := connect(&rest.Config{Host: away.URL}, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	s := NewSource(client, "")
	known := make(chan string, 1000)
	seen := map[string]bool{}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- s.Run(ctx, func(view cluster.Snapshot) {
			plan, _ := cluster.Build(view, nil)
			for _, p := range plan.Pods {
				if !seen[p.Name] {
					seen[p.Name] = true
					known <- p.Name
				}
			}
		})
	}()
	defer func() {
		cancel()
		if err := await.From(t, done); err != nil {
			t.Error(err)
		}
	}()

	addr := netip.MustParseAddr("10.0.0.0")
	shop := func(name string) *corev1.Pod {
		addr = addr.Next()
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, Annotations: map[string]string{v1alpha1.RoutesAnnotation: "payments"}},
			Spec:       corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{PodIP: addr.String()},
		}
	}
	namespace := func(name string) any { return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}} }
	route := &v1alpha1.EgressRoute{ObjectMeta: metav1.ObjectMeta{Name: "payments"}, Spec: v1alpha1.EgressRouteSpec{
		VIP: "192.0.2.10", Destinations: []v1alpha1.Destination{{CIDR: "203.0.113.0/24"}},
		NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: "shop"}},
	}}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "172.16.0.1"}}}}
	if err := errors.Join(s.routes.Replace([]any{route}, ""), s.nodes.Replace([]any{node}, ""),
		s.namespaces.Replace([]any{namespace("shop"), namespace("tenant")}, ""), s.pods.Replace([]any{shop("first")}, "")); err != nil {
		t.Fatal(err)
	}
	await.From(t, known)

	before := inUse()
	const pods, changes, between = 300, 1000, 100
	var waited, copying time.Duration
	var kept []int64
	for first := 0; first < changes; first += between {
		var worst []*corev1.Pod
		for i := first; i < first+between; i++ {
			worst = append(worst, large(i%pods, i))
		}
		name := fmt.Sprint("behind-", first)
		begun := processor.Used(t)
		worst[0].DeepCopy() // one of each kind
		worst[1].DeepCopy()
		copying += (processor.Used(t) - begun) * between / 2
		begun = processor.Used(t)
		for _, p := range worst {
			if err := s.pods.Update(p); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.pods.Add(shop(name)); err != nil {
			t.Fatal(err)
		}
		for await.From(t, known) != name {
		}
		waited += processor.Used(t) - begun
		worst = nil
		kept = append(kept, int64(inUse()-before))
	}
	copies := waited.Seconds() / copying.Seconds()
	t.Logf("behind %d changes, a new pod is known after %v of a processor, or %.1f copies; kept are %d bytes", between, waited*between/changes, copies, kept)
	if copies > mostCopies {
		t.Errorf("another's new pod waits for as long as %.1f copies take", copies)
	}
	if most := slices.Max(kept); most > mostMemory {
		t.Errorf("%d MB are kept for one namespace", most>>20)
	}
}

// everyLabel is as many as the API server takes.
var everyLabel = func() map[string]string {
	all := map[string]string{}
	for i := range 60_000 {
		all[fmt.Sprintf("label-%05d", i)] = "some-value"
	}
	return all
}()

// large is one of the tenant's pods. Every second has as much as is looked at, all of it new.
func large(pod, change int) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "tenant", Name: fmt.Sprint("p", pod), Labels: everyLabel},
		Spec:       corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{PodIP: fmt.Sprintf("10.1.%d.%d", pod>>8, pod&255)},
	}
	names := fmt.Sprint(change, strings.Repeat("x", 250_000))
	if pod%2 == 0 {
		names = fmt.Sprint(change, strings.Repeat(","+strings.Repeat("x", 60), 63))
		p.Labels = map[string]string{}
		for i := range 3_200 {
			p.Labels[fmt.Sprintf("%x-%x", i, change)] = "some-value"
		}
	}
	p.Annotations = map[string]string{v1alpha1.RoutesAnnotation: names}
	return p
}

func inUse() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
