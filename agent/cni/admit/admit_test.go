package admit

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
)

// apiObjects are the answers of the API server. The route allows the namespace shop, and selects the label app=pay.
var apiObjects = map[string]string{
	"/apis/sallyport.dev/v1alpha1/egressroutes": `{"items": [{"metadata": {"name": "bank"}, "spec": {"vip": "192.0.2.10",
		"namespaceSelector": {"matchLabels": {"team": "shop"}}, "podSelector": {"matchLabels": {"app": "pay"}},
		"destinations": [{"cidr": "203.0.113.0/24"}]}}]}`,
	"/api/v1/namespaces/shop":             `{"metadata": {"name": "shop", "labels": {"team": "shop"}}}`,
	"/api/v1/namespaces/wiki":             `{"metadata": {"name": "wiki"}}`,
	"/api/v1/namespaces/old":              `{"metadata": {"name": "old", "labels": {"team": "old"}}}`,
	"/api/v1/namespaces/shop/pods/pay":    `{"metadata": {"namespace": "shop", "uid": "u", "labels": {"app": "pay"}}}`,
	"/api/v1/namespaces/shop/pods/web":    `{"metadata": {"namespace": "shop", "uid": "u"}}`,
	"/api/v1/namespaces/shop/pods/static": `{"metadata": {"namespace": "shop", "uid": "mirror", "annotations": {"kubernetes.io/config.mirror": "u"}}}`,
	"/api/v1/namespaces/shop/pods/heir":   `{"metadata": {"namespace": "shop", "uid": "another"}}`,
	"/api/v1/namespaces/wiki/pods/pay":    `{"metadata": {"namespace": "wiki", "uid": "u", "labels": {"app": "pay"}}}`,
	"/api/v1/namespaces/wiki/pods/typo":   `{"metadata": {"namespace": "wiki", "uid": "u", "annotations": {"sallyport.dev/egress-routes": "bnak"}}}`,
	"/api/v1/namespaces/old/pods/web":     `{"metadata": {"namespace": "old", "uid": "u"}}`,
}

// certificate has only the Service's name, and not the address of an endpoint.
var certificate = sync.OnceValue(func() tls.Certificate {
	chain, key, _ := cert.GenerateSelfSignedCertKey(serviceName, nil, nil)
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		panic(err)
	}
	return pair
})

// nodeWith returns a node whose saved view has a route for the namespace old. As before kube-proxy has its rules, the API server's
// Service does not answer. One of its two endpoints does.
func nodeWith(t *testing.T, access cluster.APIAccess) cni.PluginConf {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch object := apiObjects[r.URL.Path]; {
		case r.Header.Get("Authorization") != "Bearer valid":
			w.WriteHeader(http.StatusUnauthorized)
		case object == "":
			w.WriteHeader(http.StatusNotFound)
		default:
			_, _ = w.Write([]byte(object))
		}
	}))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{certificate()}}
	server.StartTLS()
	t.Cleanup(server.Close)
	dead := httptest.NewServer(nil)
	dead.Close()
	access.Server = dead.URL
	access.CA = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	conf := cni.PluginConf{StateDir: t.TempDir(), RunDir: t.TempDir()}
	old := cluster.Selector{MatchLabels: map[string]string{"team": "old"}}
	saved := cluster.Snapshot{
		Routes:     []cluster.Route{{Name: "replaced", NamespaceSelector: old, PodSelector: &cluster.Selector{}}},
		Namespaces: []cluster.Namespace{{Name: "wiki"}, {Name: "old", Labels: old.MatchLabels}},
	}
	endpoints := []netip.AddrPort{netip.MustParseAddrPort(dead.Listener.Addr().String()), netip.MustParseAddrPort(server.Listener.Addr().String())}
	settings, _ := json.Marshal(cni.Settings{API: &access, APIServers: endpoints, View: "view"})
	err := errors.Join(os.WriteFile(filepath.Join(conf.StateDir, "agent-cni.json"), settings, 0o600), savedview.Save(filepath.Join(conf.StateDir, "view"), saved))
	if err != nil {
		t.Fatal(err)
	}
	return conf
}

func TestWhoIsABystander(t *testing.T) {
	valid, refused := cluster.APIAccess{Token: "valid"}, cluster.APIAccess{Token: "expired"}
	uninstalled, reinstalled := cluster.APIAccess{Token: "revoked", Uninstalled: true}, cluster.APIAccess{Token: "valid", Uninstalled: true}
	for name, c := range map[string]struct {
		access          cluster.APIAccess
		namespace, pod  string
		bystander, fail bool
	}{
		"selected by a newer route":          {access: valid, namespace: "shop", pod: "pay"},
		"not selected":                       {access: valid, namespace: "shop", pod: "web", bystander: true},
		"its namespace is not allowed":       {access: valid, namespace: "wiki", pod: "pay", bystander: true},
		"a wrong annotation":                 {access: valid, namespace: "wiki", pod: "typo"},
		"its route is being replaced":        {access: valid, namespace: "old", pod: "web"},
		"a static pod with its mirror":       {access: valid, namespace: "shop", pod: "static", bystander: true},
		"another pod has its name":           {access: valid, namespace: "shop", pod: "heir"},
		"unlisted in an allowed namespace":   {access: valid, namespace: "shop", pod: "gone"},
		"unlisted elsewhere":                 {access: valid, namespace: "wiki", pod: "gone", bystander: true},
		"a refused token proves nothing":     {access: refused, namespace: "wiki", pod: "pay", fail: true},
		"uninstalled":                        {access: uninstalled, namespace: "wiki", pod: "pay", bystander: true},
		"uninstalled, with a saved route":    {access: uninstalled, namespace: "old", pod: "web"},
		"uninstalled, in a newer namespace":  {access: uninstalled, namespace: "shop", pod: "pay"},
		"the DaemonSet was merely recreated": {access: reinstalled, namespace: "shop", pod: "web", bystander: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v, err := judge(t.Context(), nodeWith(t, c.access), Sandbox{Namespace: c.namespace, Name: c.pod, UID: "u"})
			if v.bystander != c.bystander || (err != nil) != c.fail {
				t.Errorf("bystander is %t, and the error is %v", v.bystander, err)
			}
		})
	}
}

func TestAPodWaitsIfTheTokenIsRefused(t *testing.T) {
	a := admission{conf: nodeWith(t, cluster.APIAccess{Token: "expired"}), pod: Sandbox{Namespace: "wiki", Name: "pay", UID: "u"}}
	if err := a.try(t.Context()); !errors.Is(err, errRefused) {
		t.Errorf("the plugin says %v", err)
	}
}

// roundTripper answers every request with one body.
type roundTripper []byte

func (body roundTripper) RoundTrip(*http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	_, err := recorder.Write(body)
	return recorder.Result(), err
}

func FuzzAPIAnswers(f *testing.F) {
	for _, object := range apiObjects {
		f.Add([]byte(object))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		s := server{url: "https://api.example", client: &http.Client{Transport: roundTripper(body)}}
		view, err := s.read(context.Background(), Sandbox{Namespace: "shop", Name: "pay", UID: "u"})
		if err == nil && len(view.Pods) > 0 && view.AllowsOnlyBystanders(view.Pods[0].Namespace) && !view.Pods[0].Annotated &&
			view.Pods[0].MisspeltKey == "" && !view.HasOnlyBystanders() {
			t.Errorf("a pod is selected in a namespace that no route allows: %+v", view)
		}
	})
}
