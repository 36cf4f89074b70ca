package stock

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"

	"github.com/sallyport/sallyport/e2e/lab"
)

// connect sets up the client for Nodes and Pods.
func (w *world) connect() {
	config, err := w.RESTConfig()
	w.must(err)
	scheme := runtime.NewScheme()
	w.must(corev1.AddToScheme(scheme))
	config.GroupVersion = &corev1.SchemeGroupVersion
	config.APIPath = "/api"
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	config.QPS = -1
	w.api, err = rest.RESTClientFor(config)
	w.must(err)
}

func (w *world) list(request *rest.Request, into runtime.Object) error {
	ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
	defer cancel()
	return request.Do(ctx).Into(into)
}

func (w *world) nodeObjects() ([]corev1.Node, error) {
	var nodes corev1.NodeList
	err := w.list(w.api.Get().Resource("nodes"), &nodes)
	return nodes.Items, err
}

// addresses returns what the kubelet and the CNI have recorded as a node's address.
func (w *world) addresses(n corev1.Node) (recorded []string) {
	for _, a := range n.Status.Addresses {
		if a.Type != corev1.NodeHostName {
			recorded = append(recorded, a.Address)
		}
	}
	for _, key := range w.Options.CNI.AddressAnnotations {
		if value := n.Annotations[key]; value != "" {
			recorded = append(recorded, value)
		}
	}
	return recorded
}

// watchAddresses fails the test as soon as the kubelet or the CNI records another address or prefix length for a node. It
// polls, because a watch would end with each reboot of the control plane.
func (w *world) watchAddresses() {
	first := map[string][]string{}
	w.await(func() error {
		nodes, err := w.nodeObjects()
		for i, n := range nodes {
			first[n.Name] = w.addresses(n)
			own := w.NodeAddr(Nodes[i])
			other := func(a string) bool { return netip.MustParseAddr(strings.Split(a, "/")[0]) != own }
			if len(first[n.Name]) != 2 || slices.ContainsFunc(first[n.Name], other) {
				return fmt.Errorf("the kubelet and the CNI have recorded %v for %s, want %s twice", first[n.Name], n.Name, own)
			}
		}
		return err
	})
	w.t.Logf("the nodes' addresses: %v", first)
	var watcher sync.WaitGroup
	w.t.Cleanup(watcher.Wait)
	watcher.Go(func() {
		for tick := time.Tick(250 * time.Millisecond); w.ctx.Err() == nil; <-tick {
			nodes, _ := w.nodeObjects() // the API server may be away
			for _, n := range nodes {
				if now := w.addresses(n); !slices.Equal(now, first[n.Name]) {
					w.fail(fmt.Errorf("the addresses of Node %s changed from %v to %v", n.Name, first[n.Name], now))
				}
			}
		}
	})
}

// reportedSince returns nil if every kubelet has published that its node is ready, at or after the moment.
func (w *world) reportedSince(since time.Time) error {
	nodes, err := w.nodeObjects()
	for _, n := range nodes {
		if !slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue && !c.LastHeartbeatTime.Time.Before(since)
		}) {
			return fmt.Errorf("the kubelet of %s has not reported a ready node", n.Name)
		}
	}
	return err
}

// podOn returns the app's pod on node j.
func (w *world) podOn(j int, a app) (corev1.Pod, error) {
	var pods corev1.PodList
	request := w.api.Get().Namespace(a.namespace).Resource("pods").Param("labelSelector", "app="+a.name).Param("fieldSelector", "spec.nodeName="+lab.NodeName(j))
	if err := w.list(request, &pods); err != nil {
		return corev1.Pod{}, err
	}
	if len(pods.Items) != 1 || pods.Items[0].Status.PodIP == "" {
		return corev1.Pod{}, fmt.Errorf("%s has no pod with an address on %s", a.name, lab.NodeName(j))
	}
	return pods.Items[0], nil
}
