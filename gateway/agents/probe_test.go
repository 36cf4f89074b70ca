package agents

import (
	"context"
	"errors"
	"net/netip"
	"testing"
)

// A question takes half a second before it looks at the context, so a round of 5,000 would delay the exit by 20 seconds.
func TestAStoppingGatewayAsksNoFurtherNodes(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := new(Probe).askNode(ctx, nodeCheck{topic: aboutCallbacks}, nil, netip.Addr{}, netip.Addr{}); !errors.Is(err, context.Canceled) {
		t.Errorf("the error is %v", err)
	}
}
