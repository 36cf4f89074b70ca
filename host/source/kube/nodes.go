package kube

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Nodes provides the list of the nodes' addresses, for firewalls outside the cluster. It needs RBAC permission to list and
// watch nodes, and no other.
type Nodes struct {
	client *Client
	types  []corev1.NodeAddressType
	table  *table[allowlist.Entry]
	kick   reconcile.Signal
	log    *slog.Logger
}

// NewNodes returns a Nodes that lists the addresses of the given types: InternalIP, ExternalIP or both.
func NewNodes(client *Client, types []string, log *slog.Logger) (*Nodes, error) {
	n := &Nodes{client: client, kick: reconcile.NewSignal(), log: log}
	for _, t := range types {
		if t != string(corev1.NodeInternalIP) && t != string(corev1.NodeExternalIP) {
			return nil, fmt.Errorf("--node-address %s: choose InternalIP, ExternalIP or both", t)
		}
		n.types = append(n.types, corev1.NodeAddressType(t))
	}
	n.table = newTable("Node", func() {
		n.kick.Kick()
	}, func(obj any) (allowlist.Entry, field.ErrorList) { return n.entry(obj.(*corev1.Node)) })
	return n, nil
}

func (n *Nodes) entry(node *corev1.Node) (allowlist.Entry, field.ErrorList) {
	e := allowlist.Entry{Name: node.Name}
	var errs field.ErrorList
	path := field.NewPath("status", "addresses")
	for i, a := range node.Status.Addresses {
		if !slices.Contains(n.types, a.Type) {
			continue
		}
		addr, err := netip.ParseAddr(a.Address)
		addr = addr.Unmap()
		if err == nil {
			err = allowlist.CheckHostAddr(addr)
		}
		if err != nil {
			errs = append(errs, field.Invalid(path.Index(i).Child("address"), a.Address, err.Error()))
		} else if !slices.Contains(e.Addresses, addr) {
			e.Addresses = append(e.Addresses, addr)
		}
	}
	return e, errs
}

// Fetch lists the nodes once.
func (n *Nodes) Fetch(ctx context.Context) (allowlist.List, error) {
	var nodes corev1.NodeList
	if err := get(n.client.core, "nodes", "").Do(ctx).Into(&nodes); err != nil {
		object, message := n.client.watchErrors.explain("nodes", err)
		return allowlist.List{}, fmt.Errorf("list nodes: %s: %s", object, message)
	}
	list := allowlist.List{Kind: allowlist.Nodes}
	for i := range nodes.Items {
		e, errs := n.entry(&nodes.Items[i])
		n.logErrors(errs, e.Name)
		list.Entries = append(list.Entries, e)
	}
	return list, nil
}

// Run delivers the list, and again after each change, until the context ends. It logs failures.
func (n *Nodes) Run(ctx context.Context, deliver func(allowlist.List)) error {
	nodes := resource{client: n.client.core, plural: "nodes", example: &corev1.Node{}}
	var reflector sync.WaitGroup
	reflector.Go(func() { follow(ctx, nodes, n.table, n.client.watchErrors) })
	defer reflector.Wait()
	lastLogged := "" // the problems that were logged last
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.kick:
		}
		entries, problems, synced := n.table.values()
		if !synced {
			continue
		}
		var text strings.Builder
		for _, p := range problems {
			fmt.Fprintln(&text, p)
		}
		if current := strings.TrimSpace(text.String()); current != lastLogged {
			lastLogged = current
			if current != "" {
				n.log.Warn("cannot use the nodes' addresses, keeping the previous ones", "problems", current)
			}
		}
		deliver(allowlist.List{Kind: allowlist.Nodes, Entries: entries})
	}
}

func (n *Nodes) logErrors(errs field.ErrorList, node string) {
	for _, err := range errs {
		n.log.Warn("ignoring an invalid node address", "node", node, "problem", err.Error())
	}
}
