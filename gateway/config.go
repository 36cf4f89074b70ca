package gateway

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/audit/recorder"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/fastpath"
	"github.com/sallyport/sallyport/host/priority"
	"github.com/sallyport/sallyport/names/lookup"
	"github.com/sallyport/sallyport/snat"
	"github.com/sallyport/sallyport/tunnel"
	"github.com/sallyport/sallyport/vip"
)

// Config of a gateway replica.
type Config struct {
	Version  string
	NodeName string     // as in the Node object
	NodeIP   netip.Addr // the node's tunnel end
	VIPs     []vip.VIP
	Replicas int // how many gateways there are meant to be, the same on all of them
	// Members names all gateways where that is known: then nobody else has a vote.
	Members []string
	Timing  string
	// Priority is how the process gets before others.
	Priority priority.Way
	Gossip   gossip.Config
	Peers    Peers  // where the gossip's other members are found besides its Join; nil: nowhere
	KeyFile  string // read again every few seconds: keys are changed while running
	SNAT     snat.Config
	// Internal are ranges that no route takes, besides those of nodes, pods and VIPs.
	Internal  []netip.Prefix
	Netfilter string
	HTTP      string
	TokenFile string // lets who has its token see on HTTP what this host may; "": nobody
	StateDir  string
	Reporter  Reporter // nil: nobody is told
	// Allowlist is where what partners must admit is served to them; "": on HTTP only.
	Allowlist string
	// FlowsPort is where connections are replicated, the same on all; 0: they are not.
	FlowsPort uint16
	// Audit of connections, which rests on their replication; nil: there is none.
	Audit *recorder.Config
	// HandoverTimeout is how long a VIP waits for a successor before it is released.
	HandoverTimeout time.Duration
	FastPath        fastpath.Mode // established connections go beside netfilter, where the kernel can
	// Resolver finds the addresses of partners' names.
	Resolver lookup.Resolver

	ways []tunnel.Way // of the VIPs, once their marks are claimed
}

// Peers finds the hosts of all gateways.
type Peers interface {
	Run(ctx context.Context, set func([]netip.Addr)) error
	// Problems are why they are not found now.
	Problems() []cluster.Problem
}

// evenReplicas is what an even number of replicas means.
func evenReplicas(n int) string {
	if n == 2 {
		return "--replicas 2 cannot survive the loss of either gateway: a quorum is both. Run 3 to survive one"
	}
	return fmt.Sprintf("--replicas %d survives the loss of %d gateways, no more than %d do: run an odd number", n, n-n/2-1, n-1)
}
