package kube

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"

	"github.com/sallyport/sallyport/api/v1alpha1"
)

// Client speaks to one API server.
type Client struct {
	config  *rest.Config
	http    *http.Client     // shared by the API groups, so that they use one connection
	core    *rest.RESTClient // pods, namespaces, nodes, Services
	trimmed *rest.RESTClient // like core, but its watches skip the fields of Pods and Nodes that Sallyport does not read
	slices  *rest.RESTClient // EndpointSlices
	routes  *rest.RESTClient // EgressRoutes
	// watchErrors is shared by all watches, so that each failure is logged once.
	watchErrors *watchErrors

	namespace string // set by ConnectLikeKubectl
}

// Connect returns a client for the API server of the kubeconfig file or, without one, of the cluster that this pod is
// in. It sends no request yet. userAgent names this program in the API server's logs.
func Connect(kubeconfig, userAgent string, log *slog.Logger) (*Client, error) {
	var config *rest.Config
	var err error
	if kubeconfig == "" {
		config, err = rest.InClusterConfig()
		if errors.Is(err, rest.ErrNotInCluster) {
			return nil, errors.New("--source kube: not running in a pod: give --kubeconfig FILE")
		}
	} else if config, err = clientcmd.BuildConfigFromFlags("", kubeconfig); err != nil {
		err = fmt.Errorf("--kubeconfig %s: %w", kubeconfig, err)
	}
	if err != nil {
		return nil, fmt.Errorf("--source kube: load the API server's client configuration: %w", err)
	}
	return connect(config, userAgent, log)
}

// redirectKlog sets client-go's logger only once: the logger is global, and running clients read it.
var redirectKlog sync.Once

func connect(config *rest.Config, userAgent string, log *slog.Logger) (*Client, error) {
	config.UserAgent = userAgent
	// A handful of watches, and one write per change of a route's status.
	config.QPS, config.Burst = 20, 40
	// client-go logs every attempt of every watch. That goes to debug level; watchErrors logs each failure once.
	redirectKlog.Do(func() { klog.SetSlogLogger(slog.New(debugLog{log.Handler()})) })

	c := &Client{config: config, watchErrors: newWatchErrors(config.Host, log)}
	var err error
	if c.http, err = httpClient(c.Config()); err != nil {
		return nil, fmt.Errorf("create a client for the API server: %w", err)
	}
	if c.core, err = c.group(corev1.SchemeGroupVersion, "/api", runtime.ContentTypeProtobuf); err != nil {
		return nil, err
	}
	if c.trimmed, err = c.groupWith(trimming{codecs}, corev1.SchemeGroupVersion, "/api", runtime.ContentTypeProtobuf); err != nil {
		return nil, err
	}
	if c.slices, err = c.group(discoveryv1.SchemeGroupVersion, "/apis", runtime.ContentTypeProtobuf); err != nil {
		return nil, err
	}
	if c.routes, err = c.group(v1alpha1.GroupVersion, "/apis", runtime.ContentTypeJSON); err != nil {
		return nil, err
	}
	return c, nil
}

func httpClient(config *rest.Config) (*http.Client, error) {
	service := "https://" + net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	dialer := &net.Dialer{KeepAliveConfig: keepAlive}
	// redial starts further connection attempts while the first hangs. Through the "kubernetes" Service it also retries after a
	// rejection, because kube-proxy's rules may be missing for a moment.
	config.Dial = redial(dialer.DialContext, config.Host == service)
	// observedTransport lets a watch see the failed attempts that client-go hides.
	config.Wrap(func(inner http.RoundTripper) http.RoundTripper { return observedTransport{inner} })
	return rest.HTTPClientFor(config)
}

// Config returns a copy of the configuration, for other clients of the same API server.
func (c *Client) Config() *rest.Config { return rest.CopyConfig(c.config) }

// Routes returns the REST client of EgressRoutes.
func (c *Client) Routes() rest.Interface { return c.routes }

// scheme has only the API groups that are read. The scheme of a complete client set would cost every agent megabytes
// for kinds that it never sees.
var scheme = func() *runtime.Scheme {
	s := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{corev1.AddToScheme, discoveryv1.AddToScheme, v1alpha1.AddToScheme} {
		if err := add(s); err != nil {
			panic(err) // a programming error: two types of one name
		}
	}
	return s
}()

var codecs = serializer.NewCodecFactory(scheme).WithoutConversion()

func (c *Client) group(gv schema.GroupVersion, path, contentType string) (*rest.RESTClient, error) {
	return c.groupWith(codecs, gv, path, contentType)
}

func (c *Client) groupWith(serializers runtime.NegotiatedSerializer, gv schema.GroupVersion, path, contentType string) (*rest.RESTClient, error) {
	config := c.Config()
	config.GroupVersion, config.APIPath = &gv, path
	config.ContentType = contentType
	config.AcceptContentTypes = contentType + "," + runtime.ContentTypeJSON
	config.NegotiatedSerializer = serializers
	client, err := rest.RESTClientForConfigAndClient(config, c.http)
	if err != nil {
		return nil, fmt.Errorf("create a client for %s: %w", gv, err)
	}
	return client, nil
}
