//go:build linux

package check

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/vip/layer2"
)

// nodeIPGrace is how long a host may lack the address of --node-ip: a network manager removes it for a moment when it
// restarts.
const nodeIPGrace = 10 * time.Second

// WatchNodeIP watches the address of --node-ip, and returns an error when the host has lost it. That error ends the process.
// Kubernetes then restarts it, and fills the flag in with the node's current address.
func WatchNodeIP(ctx context.Context, h *layer2.Host, addr netip.Addr, log *slog.Logger) error {
	if err := h.WaitUntilLost(ctx, addr, nodeIPGrace, log); err != nil {
		return fmt.Errorf("--node-ip %s: %w, and other hosts accept no other source address: restart with the host's current address", addr, err)
	}
	return nil
}
