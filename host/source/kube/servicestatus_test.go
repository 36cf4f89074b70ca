package kube

import (
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/conditions"
)

// The API server forgets events after an hour. What a Service lacks is there for as long as it lacks it.
func TestARefusalIsToldWithinEveryHour(t *testing.T) {
	away := httptest.NewServer(http.NotFoundHandler()) // nothing is sent
	defer away.Close()
	client, err := connect(&rest.Config{Host: away.URL}, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		events := NewEvents(client, "gateway", "n1", slog.New(slog.DiscardHandler))
		a := newServiceStatus(client, events, slog.New(slog.DiscardHandler))
		class := v1alpha1.LoadBalancerClass
		if err := a.services.Replace([]any{&corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "hooks", UID: "u"}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, LoadBalancerClass: &class},
		}}, ""); err != nil {
			t.Fatal(err)
		}
		observe := func() conditions.ReplicaState {
			return conditions.ReplicaState{
				Applied: true, VIPs: []status.VIP{{Addr: netip.MustParseAddr("192.0.2.10"), Holder: "a", Held: true}},
				Problems: []cluster.Problem{{Object: cluster.KindService.Named("shop/hooks"), Reason: cluster.NotAllowed, Message: "use port 443"}},
			}
		}
		kept, told := map[string]time.Time{}, 0 // by name, as the API server does
		for began := time.Now(); time.Since(began) < 6*time.Hour; time.Sleep(time.Minute) {
			if err := a.writeAll(t.Context(), observe); err != nil {
				t.Fatal(err)
			}
			maps.DeleteFunc(kept, func(_ string, at time.Time) bool { return time.Since(at) >= time.Hour })
			for _, e := range events.queue {
				if _, there := kept[e.Name]; !there {
					kept[e.Name] = time.Now()
					told++
				}
			}
			events.queue = nil
			if len(kept) == 0 {
				t.Fatalf("after %v there is no event", time.Since(began))
			}
		}
		if told > 10 {
			t.Errorf("%d events in six hours", told)
		}
	})
}
