package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/host/source/objects"
)

const (
	// servicesEvery is how often the CIDRs of the Services' ClusterIPs are fetched. A cluster gets a new one once in years.
	servicesEvery = time.Hour
	servicesRetry = 10 * time.Second
)

// followServices polls the cluster's Service ranges until the context ends. They are used only to explain problems. So the Source
// delivers the cluster state without waiting for them, and also works without the RBAC permission to read them.
func (s *Source) followServices(ctx context.Context) {
	for {
		wait := servicesEvery
		switch ranges, err := s.client.serviceRanges(ctx); {
		case err == nil:
			if before := s.serviceRanges.Swap(&ranges); before == nil || !slices.Equal(*before, ranges) {
				s.changed()
			}
		case !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err):
			wait = servicesRetry
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
	}
}

// followAPIServers follows the endpoints of the API server's own Service until the context ends. They are needed to keep the
// API servers reachable for pods, and to report a route that covers one. The Source delivers the cluster state without waiting
// for them, and stops the watch if it lacks the RBAC permission.
func (s *Source) followAPIServers(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	follow(ctx, resource{
		client: s.client.slices, plural: "endpointslices", namespace: metav1.NamespaceDefault, labels: discoveryv1.LabelServiceName + "=" + objects.APIServer,
		example: &discoveryv1.EndpointSlice{}, onForbidden: stop,
	}, s.apiServers, newWatchErrors(s.client.watchErrors.server, slog.New(slog.DiscardHandler)))
}

// serviceRanges returns the ranges of the cluster's ServiceCIDRs, which the API serves since Kubernetes 1.33.
func (c *Client) serviceRanges(ctx context.Context) ([]netip.Prefix, error) {
	text, err := c.routes.Get().AbsPath("/apis/networking.k8s.io/v1/servicecidrs").Timeout(time.Minute).Do(ctx).Raw()
	if err != nil {
		return nil, fmt.Errorf("list ServiceCIDRs: %w", err)
	}
	var list struct {
		Items []struct {
			Spec struct{ CIDRs []netip.Prefix }
		}
	}
	if err := json.Unmarshal(text, &list); err != nil {
		return nil, fmt.Errorf("read the ServiceCIDRs: %w", err)
	}
	var ranges []netip.Prefix
	for _, item := range list.Items {
		ranges = append(ranges, item.Spec.CIDRs...)
	}
	return ranges, nil
}
