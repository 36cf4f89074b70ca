package admit

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// readTimeout is how long the API servers get for one attempt.
	readTimeout = 3 * time.Second
	// nextServerAfter is how long a server may take before the next one is asked too.
	nextServerAfter = 250 * time.Millisecond
	maxResponse     = 64 << 20 // bytes
	// serviceName is in the certificate of every API server that pods can use.
	serviceName = "kubernetes.default.svc"
)

var errRefused = errors.New("the API server refuses the plugin's token")

// readAPI returns the routes, the pod and its namespace as they are now. It first asks the endpoints of the API server's Service,
// which work before kube-proxy has its rules. The first answer counts.
func readAPI(ctx context.Context, access cluster.APIAccess, endpoints []netip.AddrPort, pod Sandbox) (cluster.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var servers []server
	for _, endpoint := range endpoints {
		servers = append(servers, newServer(access, "https://"+endpoint.String(), serviceName))
	}
	servers = append(servers, newServer(access, access.Server, ""))
	type answer struct {
		view cluster.Snapshot
		err  error
	}
	answers := make(chan answer, len(servers))
	for i, s := range servers {
		go func() {
			reconcile.Pause(ctx, time.Duration(i)*nextServerAfter)
			view, err := s.read(ctx, pod)
			answers <- answer{view, err}
		}()
	}
	var err error
	for range servers {
		a := <-answers
		if a.err == nil {
			return a.view, nil
		}
		if err == nil || errors.Is(a.err, errRefused) { // a refusal says more than a silence
			err = a.err
		}
	}
	return cluster.Snapshot{}, err
}

// server is one address of the API server. client-go would triple the size of the plugin.
type server struct {
	url, token string
	client     *http.Client
}

// newServer expects the name in the server's certificate, or the URL's host if the name is "".
func newServer(access cluster.APIAccess, url, name string) server {
	config := &tls.Config{ServerName: name, MinVersion: tls.VersionTLS12}
	if len(access.CA) > 0 {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM(access.CA)
	}
	return server{url: url, token: access.Token, client: &http.Client{Transport: &http.Transport{TLSClientConfig: config}}}
}

func (s server) read(ctx context.Context, pod Sandbox) (view cluster.Snapshot, _ error) {
	var (
		routes    v1alpha1.EgressRouteList
		namespace corev1.Namespace
		object    corev1.Pod
		requests  errgroup.Group
	)
	requests.Go(func() error { return s.get(ctx, "/apis/"+v1alpha1.GroupVersion.String()+"/"+v1alpha1.Plural, &routes) })
	if pod.Namespace != "" && pod.Name != "" {
		path := "/api/v1/namespaces/" + url.PathEscape(pod.Namespace)
		requests.Go(func() error { return s.get(ctx, path, &namespace) })
		requests.Go(func() error { return s.get(ctx, path+"/pods/"+url.PathEscape(pod.Name), &object) })
	}
	if err := requests.Wait(); err != nil {
		return view, err
	}
	for i := range routes.Items {
		if route, errs := objects.Route(&routes.Items[i]); len(errs) == 0 {
			view.Routes = append(view.Routes, route)
		} else if invalid, readable := objects.Salvage(routes.Items[i].Name, routes.Items[i].Spec); readable {
			view.Invalid = append(view.Invalid, invalid)
		}
	}
	// An object with errors stays out of the view, as on the agent.
	if n, errs := objects.Namespace(&namespace); n.Name != "" && len(errs) == 0 {
		view.Namespaces = []cluster.Namespace{n}
	}
	isThePod := pod.UID == "" || pod.UID == string(object.UID) || pod.UID == object.Annotations[corev1.MirrorPodAnnotationKey]
	if p, errs := objects.Pod(&object); p.UID != "" && isThePod && len(errs) == 0 && len(view.Namespaces) > 0 {
		view.Pods = []cluster.Pod{p}
	}
	return view, nil
}

// get leaves the object unchanged if the server has none.
func (s server) get(ctx context.Context, path string, object any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+path, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+s.token)
	request.Header.Set("User-Agent", "sallyport-cni")
	response, err := s.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		if err := json.NewDecoder(io.LimitReader(response.Body, maxResponse)).Decode(object); err != nil {
			return fmt.Errorf("GET %s, of at most %d MiB: %w", path, maxResponse>>20, err)
		}
		return nil
	case http.StatusNotFound:
		return nil
	case http.StatusUnauthorized, http.StatusForbidden:
		return fmt.Errorf("%w (%s)", errRefused, response.Status)
	}
	return fmt.Errorf("GET %s: %s", path, response.Status)
}
