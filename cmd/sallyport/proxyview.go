//go:build linux

package main

import (
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/host/view"
	"github.com/sallyport/sallyport/proxy"
	"github.com/sallyport/sallyport/proxy/server"
)

// proxyView recomputes the destinations that the proxy allows whenever the cluster state changes.
type proxyView struct {
	route, namespace string         // the EgressRoute that the proxy enforces, and the proxy's own namespace
	internal         []netip.Prefix // further CIDRs of the cluster, which no route matches
	pod              []netip.Addr   // the addresses of this proxy's pod
	otherClients     []netip.Prefix // the clients of forwards that need not be permitted pods
	view             *view.View     // the cached cluster state
	server           *server.Server
	log              *slog.Logger

	mu      sync.Mutex
	allowed *proxy.Allowed
	err     error
}

var errNoView = errors.New("the proxy has not read its EgressRoute yet: try again, and check its log for errors about --source")

// get returns the allowed destinations, or the reason why all clients are rejected.
func (a *proxyView) get() (*proxy.Allowed, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.allowed == nil && a.err == nil {
		return nil, errNoView
	}
	return a.allowed, a.err
}

// changed is the View's callback. It recomputes allowed, and makes the server check its open tunnels again.
func (a *proxyView) changed() {
	view, _ := a.view.Snapshot()
	view.Internal = slices.Concat(view.Internal, a.internal)
	allowed, err := proxy.Read(view, a.route, a.namespace)
	if err == nil {
		allowed.OtherClients = a.otherClients
		err = allowed.CheckPodCIDRs(a.pod)
	}
	a.mu.Lock()
	errBefore, rejectedBefore := a.err, a.allowed == nil
	a.allowed, a.err = allowed, err
	a.mu.Unlock()
	a.server.Recheck()
	switch {
	case err != nil && (errBefore == nil || errBefore.Error() != err.Error()):
		a.log.Error("the proxy rejects all clients", "error", err)
	case err == nil && (rejectedBefore || errBefore != nil):
		a.log.Info("the proxy accepts clients", "route", a.route)
	}
}
