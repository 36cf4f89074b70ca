package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// Peers finds the other gateways: it watches their pods, and reports the addresses of the nodes that they run on.
type Peers struct {
	client              *Client
	namespace, selector string
	file                string // where the last known addresses are saved
	log                 *slog.Logger
	rollout             atomic.Pointer[[]rolloutPod] // the gateways' pods, for NextIsStopped; nil until they are listed
}

// peer is a gateway's pod.
type peer struct {
	hosts []netip.Addr // the address of its node, if it has one
	rolloutPod
}

// NewPeers parses "kube:NAMESPACE/LABELSELECTOR", an entry of --join. The addresses are saved in file.
func NewPeers(client *Client, join, file string, log *slog.Logger) (*Peers, error) {
	namespace, selector, ok := strings.Cut(strings.TrimPrefix(join, Join), "/")
	if !ok || namespace == "" || selector == "" {
		return nil, fmt.Errorf("--join %s: give kube:NAMESPACE/LABELSELECTOR, such as kube:sallyport/app.kubernetes.io/component=gateway", join)
	}
	if _, err := labels.Parse(selector); err != nil {
		return nil, fmt.Errorf("--join %s: %q is not a label selector (%w): give one such as app.kubernetes.io/component=gateway", join, selector, err)
	}
	return &Peers{
		client: client, namespace: namespace, selector: selector, file: file, log: log,
	}, nil
}

// Join is the prefix of the --join entries that Peers resolves.
const Join = "kube:"

// Problems returns why the watches of the API server fail at present.
func (p *Peers) Problems() []cluster.Problem { return p.client.watchErrors.problems() }

// NextIsStopped helps the gateway's pod named self to decide whether it is ready. Once it is, the StatefulSet's rolling update
// replaces the next pod. NextIsStopped reports whether that pod is stopped already. Replacing it then costs no vote, so self need
// not wait for its VIPs to have a holder.
func (p *Peers) NextIsStopped(self string) bool {
	pods := p.rollout.Load()
	return pods != nil && nextIsStopped(*pods, self)
}

// Run calls set with the addresses that an earlier run saved, and then whenever they change, until the context ends.
func (p *Peers) Run(ctx context.Context, set func([]netip.Addr)) error {
	last, err := p.loadSaved()
	if err != nil {
		p.log.Error("the saved gateway addresses cannot be used, waiting for the API server", "error", err)
	}
	if len(last) > 0 {
		set(last)
	}
	kick := reconcile.NewSignal()
	// hosts is the cache of the watched pods. The first function is called after each change. The second converts a Pod to a
	// peer.
	hosts := newTable("Pod", func() {
		kick.Kick()
	}, func(obj any) (peer, field.ErrorList) {
		addrs, errs := hostOf(obj)
		return peer{addrs, rolloutPodOf(obj.(*corev1.Pod))}, errs
	})
	var reflector sync.WaitGroup
	defer reflector.Wait()
	reflector.Go(func() {
		follow(ctx, resource{ // lists and watches the pods, and stores them in hosts
			client: p.client.core, plural: "pods", namespace: p.namespace, labels: p.selector, example: &corev1.Pod{},
		}, hosts, p.client.watchErrors)
	})
	for {
		var retry <-chan time.Time
		if atomicfile.Failed(p.file) {
			retry = time.After(saveAgainAfter)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-retry:
			_ = p.save(last) // the status reports a failure
			continue
		case <-kick:
		}
		gatewayPods, _, _ := hosts.values()
		var addrsNow []netip.Addr
		var rollout []rolloutPod
		for _, pod := range gatewayPods {
			addrsNow = append(addrsNow, pod.hosts...)
			rollout = append(rollout, pod.rolloutPod)
		}
		p.rollout.Store(&rollout)
		addrsNow = cluster.SortedAddrs(addrsNow)
		if len(addrsNow) == 0 {
			// An empty list cannot be right: this gateway's own pod belongs in it.
			p.client.watchErrors.add(noPeers, cluster.NoGatewayPods.OnField(cluster.Object{Name: "--join " + Join + p.namespace + "/" + p.selector}, "--join",
				"no scheduled pod in this namespace has these labels: correct the selector, or check the gateway pods; "+
					"the last known addresses stay in use"))
			continue
		}
		p.client.watchErrors.clear(noPeers)
		if slices.Equal(addrsNow, last) {
			continue
		}
		p.log.Info("gateway addresses changed", "hosts", addrsNow)
		set(addrsNow)
		if err := p.save(addrsNow); err != nil {
			p.log.Error("cannot save the gateway addresses: a restart without the API server would use older ones", "error", err)
		}
		last = addrsNow
	}
}

// hostOf returns the address of the pod's node, or none if the pod has ended or has no node yet.
func hostOf(obj any) ([]netip.Addr, field.ErrorList) {
	status := &obj.(*corev1.Pod).Status
	if status.Phase == corev1.PodSucceeded || status.Phase == corev1.PodFailed || status.HostIP == "" {
		return nil, nil
	}
	addr, err := netip.ParseAddr(status.HostIP)
	if err != nil {
		return nil, field.ErrorList{field.Invalid(field.NewPath("status", "hostIP"), status.HostIP, "not an IP address")}
	}
	return []netip.Addr{addr.Unmap()}, nil
}

func (p *Peers) loadSaved() ([]netip.Addr, error) {
	text, err := safefile.Read(p.file, savedview.MaxSize) // the second argument limits the file's size
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the gateways' addresses: %w", err)
	}
	var addrs []netip.Addr
	if err := json.Unmarshal(text, &addrs); err != nil {
		return nil, fmt.Errorf("read the gateways' addresses from %s: %w", p.file, err)
	}
	return addrs, nil
}

// saveAgainAfter is how long Run waits before it repeats a failed save.
const saveAgainAfter = 15 * time.Second

func (p *Peers) save(addrs []netip.Addr) error {
	text, err := json.Marshal(addrs)
	if err != nil {
		return fmt.Errorf("encode the gateways' addresses: %w", err)
	}
	return atomicfile.Write(p.file, 0o600, text, []byte("\n"))
}
