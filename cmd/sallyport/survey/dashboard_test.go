package survey

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/host/source/kube"
)

// installation is what the API server says of the pods, and the servers in them.
type installation struct {
	pods     []corev1.Pod
	release  string            // its namespace as the CRD says
	statuses map[string]string // JSON by pod

	mu      sync.Mutex
	servers map[string]string // address by pod; "": nothing listens there
}

func (i *installation) Pods(_ context.Context, namespace, _ string) ([]corev1.Pod, error) {
	return slices.DeleteFunc(slices.Clone(i.pods), func(p corev1.Pod) bool { return namespace != "" && p.Namespace != namespace }), nil
}

func (i *installation) ReleaseNamespace(context.Context) (string, error) { return i.release, nil }

func (i *installation) Release(context.Context, string, string) kube.Release { return kube.Release{} }

func (i *installation) Dial(ctx context.Context, _, pod string, _ int) (io.ReadWriteCloser, error) {
	i.mu.Lock()
	addr, known := i.servers[pod]
	i.mu.Unlock()
	switch {
	case !known: // its node was cut off
		<-ctx.Done()
		return nil, ctx.Err()
	case addr == "": // the kubelet takes the connection, and finds nothing
		ours, theirs := net.Pipe()
		theirs.Close()
		return ours, nil
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
}

func (i *installation) Get(_ context.Context, _, pod string, _ int, _ string) ([]byte, error) {
	if status, answers := i.statuses[pod]; answers {
		return []byte(status), nil
	}
	if pod == "orphan" {
		return nil, apierrors.NewNotFound(corev1.Resource("pods"), "n3")
	}
	return nil, errors.New("no route to host")
}

func (i *installation) set(pod, addr string, known bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.servers[pod] = addr; !known {
		delete(i.servers, pod)
	}
}

func gatewayPod(name, node string, ready corev1.ConditionStatus) corev1.Pod {
	return corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "sallyport", Name: name, Labels: map[string]string{componentLabel: "gateway"},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "sallyport-gateway", Controller: new(true)}},
		},
		Spec:   corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 9871}}}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}},
	}
}

// serves the dashboard, with a server in each pod, and gives its URL.
func serves(t *testing.T, d *Dashboard, i *installation) string {
	t.Helper()
	i.servers = map[string]string{}
	for _, p := range i.pods {
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Forwarded-For") != "" || !strings.HasPrefix(r.Host, "127.0.0.1:") { // as a gateway does
				w.WriteHeader(http.StatusForbidden)
			}
			_, _ = io.WriteString(w, p.Name)
		}))
		t.Cleanup(web.Close)
		i.servers[p.Name] = web.Listener.Addr().String()
	}
	d.Forwarder = i
	d.Cluster, d.Dialer, d.Config.Timeout = i, i, 200*time.Millisecond
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- d.Serve(ctx, listener) }()
	t.Cleanup(func() {
		cancel()
		if err := await.From(t, done); err != nil {
			t.Error(err)
		}
	})
	return "http://" + listener.Addr().String()
}

// page is what answers within a few tries, as a browser makes them.
func page(t *testing.T, url string) string {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 5 * time.Second}
	var last error
	for range 10 {
		resp, err := client.Get(url)
		if err != nil {
			last = err
			continue
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err == nil && resp.StatusCode == http.StatusOK {
			return string(body)
		}
		last = errors.Join(err, errors.New(string(body)))
	}
	t.Fatal(last)
	return ""
}

func TestDashboardMovesToAnotherGateway(t *testing.T) {
	i := &installation{pods: []corev1.Pod{gatewayPod("gw-0", "n1", "False"), gatewayPod("gw-1", "n2", "True"), gatewayPod("gw-2", "n3", "True")}}
	var moved []string
	d := &Dashboard{OnPick: func(m Member) { moved = append(moved, m.Pod) }}
	url := serves(t, d, i)
	if got := page(t, url); got != "gw-1" {
		t.Errorf("page of %s, want that of the first that is ready", got)
	}
	working := i.servers["gw-1"]
	i.set("gw-1", "", true)
	if got := page(t, url); got != "gw-2" {
		t.Errorf("page of %s after the program of gw-1 died", got)
	}
	i.set("gw-2", "", false)
	i.set("gw-0", "", true)
	i.set("gw-1", working, true)
	if got := page(t, url); got != "gw-1" {
		t.Errorf("page of %s after the node of gw-2 was lost", got)
	}
	if want := []string{"gw-1", "gw-2", "gw-0", "gw-1"}; !slices.Equal(moved[:4], want) {
		t.Errorf("moved %v, want %v first", moved, want)
	}
}

func TestDashboardLeavesAGatewayThatHangs(t *testing.T) {
	i := &installation{pods: []corev1.Pod{gatewayPod("gw-0", "n1", "True"), gatewayPod("gw-1", "n2", "True")}}
	url := serves(t, &Dashboard{}, i)
	hung, err := net.Listen("tcp", "127.0.0.1:0") // only the kernel accepts
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	i.set("gw-0", hung.Addr().String(), true)
	if got := page(t, url); got != "gw-1" {
		t.Errorf("page of %s", got)
	}
}

func TestDashboardStaysWithTheGatewayThatIsAskedFor(t *testing.T) {
	i := &installation{pods: []corev1.Pod{gatewayPod("gw-0", "n1", "False"), gatewayPod("gw-1", "n2", "True")}}
	for _, name := range []string{"gw-0", "n1"} {
		d := &Dashboard{Gateway: name}
		if got := page(t, serves(t, d, i)); got != "gw-0" {
			t.Errorf("page of %s, want gw-0", got)
		}
	}
	d := &Dashboard{Gateway: "gw-7", Cluster: i, Config: Config{Timeout: time.Second}}
	if _, err := d.Pick(t.Context()); err == nil || !strings.Contains(err.Error(), "there are gw-0, gw-1") {
		t.Errorf("error %v", err)
	}
	i.pods = i.pods[:1]
	i.pods[0].Status.Phase = corev1.PodPending
	d.Gateway = ""
	if _, err := d.Pick(t.Context()); err == nil || !strings.Contains(err.Error(), "no gateway runs of gw-0") {
		t.Errorf("error %v", err)
	}
}

// For the gateway, what comes this way comes from its own host, where programs may hand a VIP over.
func TestDashboardPassesOnTheRequestsOfAPageOnly(t *testing.T) {
	url := serves(t, &Dashboard{}, &installation{pods: []corev1.Pod{gatewayPod("gw-0", "n1", "True")}})
	for _, c := range []struct {
		method, path, host, forwarded string
		want                          int
	}{
		{http.MethodGet, "/", "", "", 200},
		{http.MethodGet, "/events", "", "", 200},
		{http.MethodGet, "/events", "evil.example", "", 403},
		{http.MethodGet, "/events", "", "198.51.100.7", 403},
		{http.MethodGet, "/status", "", "", 404},
		{http.MethodPost, "/handover?vip=192.0.2.10", "", "", 404},
		{http.MethodPost, "/", "", "", 405},
	} {
		req, err := http.NewRequestWithContext(t.Context(), c.method, url+c.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = c.host
		if c.forwarded != "" {
			req.Header.Set("X-Forwarded-For", c.forwarded)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != c.want {
			t.Errorf("%+v: %s", c, resp.Status)
		}
	}
}

func TestDashboardOpensAHoldersPage(t *testing.T) {
	i := &installation{
		pods:     []corev1.Pod{gatewayPod("gw-0", "n1", "True"), gatewayPod("gw-1", "n2", "True"), gatewayPod("gw-2", "n3", "True")},
		statuses: map[string]string{"gw-0": `{"vips":[{}]}`, "gw-1": `{"vips":[{"held":true,"free":true}]}`, "gw-2": `{"vips":[{"held":true}]}`},
	}
	if got := page(t, serves(t, &Dashboard{}, i)); got != "gw-2" {
		t.Errorf("the page is that of %s, want the holder of the VIP in use", got)
	}
}

// The pods on dead nodes still count as ready, and the survivor has no quorum.
func TestDashboardShowsTheLastSurvivor(t *testing.T) {
	i := &installation{
		pods:     []corev1.Pod{gatewayPod("gw-0", "n1", "True"), gatewayPod("gw-1", "n2", "True"), gatewayPod("gw-2", "n3", "False")},
		statuses: map[string]string{"gw-2": `{"vips":[{}]}`},
	}
	var picked []string
	url := serves(t, &Dashboard{OnPick: func(m Member) { picked = append(picked, m.Pod) }}, i)
	i.set("gw-0", "", false)
	i.set("gw-1", "", false)
	if got := page(t, url); got != "gw-2" || len(picked) != 1 {
		t.Errorf("the page is that of %s, after trying %v", got, picked)
	}
}
