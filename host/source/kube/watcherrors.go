package kube

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// watchErrors records the current errors of the API watches. It logs each failure once when it begins and once when it ends.
type watchErrors struct {
	server string // the API server's name in messages
	log    *slog.Logger

	mu              sync.Mutex
	problemByWatch  map[string]cluster.Problem
	failuresByWatch map[string]failures
	hasWorked       map[string]bool // by watch
}

// failures is an unbroken series of a watch's errors. All of them show the same fault of this gateway (see faultOf).
type failures struct {
	fault       cluster.Faults
	first, last time.Time
}

// impairsAfter is how long a series of failures must last before the gateway counts as impaired. An impaired gateway is the last
// choice as a VIP's holder. A short series does not count, because an API server that is starting may reject a valid token.
var impairsAfter = map[cluster.Faults]time.Duration{cluster.Credentials: 10 * time.Second, cluster.StaleView: 3 * time.Second}

func newWatchErrors(server string, log *slog.Logger) *watchErrors {
	return &watchErrors{
		server: server, log: log,
		problemByWatch: map[string]cluster.Problem{}, failuresByWatch: map[string]failures{}, hasWorked: map[string]bool{},
	}
}

// addError records that the watch named watchKey failed with err.
func (t *watchErrors) addError(watchKey, resource string, err error) {
	t.noteFailure(watchKey, err)
	object, message := t.explain(resource, err)
	t.add(watchKey, cluster.APIServerFails.On(cluster.Object{Name: object}, message+"; the last good state stays in effect"))
}

// faultOf returns the fault of this gateway that a watch's error shows. A missing CRD is no such fault, and neither is a permission
// that was never given: they hit all gateways alike. A permission that is withdrawn spares the other gateways' open watches.
func faultOf(err error, hasWorked bool) cluster.Faults {
	switch {
	case apierrors.IsUnauthorized(err):
		return cluster.Credentials
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err) && !hasWorked:
		return 0
	}
	// After any other error, the gateway's copy of the cluster state gets out of date.
	return cluster.StaleView
}

func (t *watchErrors) noteFailure(watchKey string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fault := faultOf(err, t.hasWorked[watchKey])
	series := t.failuresByWatch[watchKey]
	if series.fault != fault {
		series = failures{fault: fault, first: time.Now()}
	}
	series.last = time.Now()
	t.failuresByWatch[watchKey] = series
}

// add sets a watch's problem, and logs it unless a watch has the same one already.
func (t *watchErrors) add(watchKey string, p cluster.Problem) {
	t.mu.Lock()
	defer t.mu.Unlock()
	logged := false
	for _, other := range t.problemByWatch {
		logged = logged || other == p
	}
	t.problemByWatch[watchKey] = p
	if !logged {
		t.log.Error("cannot read a resource from the API server", "object", p.Object, "message", p.Message)
	}
}

// clear records that the watch named watchKey works again.
func (t *watchErrors) clear(watchKey string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p, was := t.problemByWatch[watchKey]
	delete(t.problemByWatch, watchKey)
	delete(t.failuresByWatch, watchKey)
	t.hasWorked[watchKey] = true
	if !was {
		return
	}
	for _, other := range t.problemByWatch {
		if other == p {
			return
		}
	}
	t.log.Info("the resource can be read from the API server again", "object", p.Object)
}

// failing reports whether a watch of one of the resources has an error.
func (t *watchErrors) failing(resources ...string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for watchKey := range t.problemByWatch {
		if resource, _, _ := strings.Cut(watchKey, " "); slices.Contains(resources, resource) {
			return true
		}
	}
	return false
}

func (t *watchErrors) problems() []cluster.Problem {
	t.mu.Lock()
	defer t.mu.Unlock()
	// lasting has the faults that have lasted for impairsAfter on any watch. They count for all watches that have them, so that
	// those watches' problems are equal, and SortProblems merges them.
	var lasting cluster.Faults
	for _, series := range t.failuresByWatch {
		if series.last.Sub(series.first) >= impairsAfter[series.fault] {
			lasting |= series.fault
		}
	}
	problems := make([]cluster.Problem, 0, len(t.problemByWatch))
	for watchKey, p := range t.problemByWatch {
		p.Harm = (t.failuresByWatch[watchKey].fault & lasting).OfAll() // harms all VIPs; the zero Harm if the fault has not lasted
		problems = append(problems, p)
	}
	return cluster.SortProblems(problems)
}

// explain returns what an error means and what to do. The text must be the same for every attempt: with ports or
// durations in it, each attempt would count as a new problem.
func (t *watchErrors) explain(resource string, err error) (object, message string) {
	server, kind := "API server "+t.server, "API resource "+resource
	var unknown x509.UnknownAuthorityError
	var hostname x509.HostnameError
	var invalid x509.CertificateInvalidError
	var request *url.Error
	var socket *net.OpError
	var network net.Error
	var lookup *net.DNSError
	var status apierrors.APIStatus
	switch {
	case apierrors.IsNotFound(err) && resource == v1alpha1.Plural:
		return kind, "the API server does not know this resource: install the chart's CRD with helm upgrade --install"
	case apierrors.IsForbidden(err):
		return kind, fmt.Sprintf("not allowed to read it (%v): grant get, list and watch to Sallyport's service account, as the chart's RBAC roles do", err)
	case apierrors.IsUnauthorized(err):
		return server, "it rejects Sallyport's credentials: renew the kubeconfig's credentials, or restart the pod if its service account was recreated"
	case errors.As(err, &status):
		return server, fmt.Sprintf("it answers %q for %s: check its health and its log", status.Status().Reason, resource)
	case errors.As(err, &unknown), errors.As(err, &hostname):
		return server, "its TLS certificate is not trusted by the kubeconfig or the pod's service account: correct the certificate authority or the server's address"
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return server, "its TLS certificate has expired or is not yet valid: renew it, or correct this host's clock"
	case errors.As(err, &lookup):
		return server, "its hostname does not resolve: correct the server in the kubeconfig, or check this host's DNS"
	case errors.Is(err, syscall.ECONNREFUSED):
		return server, "it refuses connections: start it, or correct its address"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return server, "there is no route to it: check this node's network"
	case errors.As(err, &network) && network.Timeout():
		return server, "it does not answer: check its health and the network path to it"
	case utilnet.IsProbableEOF(err), utilnet.IsHTTP2ConnectionLost(err), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.EPIPE), errors.Is(err, syscall.ECONNRESET):
		return server, "the connection to it broke: check its health and the network path to it"
	case errors.As(err, &socket): // without the ports
		err = socket.Err
	case errors.As(err, &request): // without the URL's parameters
		err = request.Err
	}
	reason, _, _ := strings.Cut(err.Error(), "\n") // client-go appends paragraphs of advice
	return server, fmt.Sprintf("the request fails with %q", reason)
}
