package holderapi

import (
	"context"
	"net/http"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

const (
	helloPath = "/agent"
	// HelloEvery is the shortest time between two hellos of an agent, and helloAtLeastEvery the longest.
	HelloEvery        = 5 * time.Second
	helloAtLeastEvery = time.Minute
	// MostProblems keeps a hello below maxBodyBytes.
	MostProblems = 16
)

// Hello is all that an agent reports of its state to a holder. It lists the VIPs that the agent has rules for, and their blocks:
// the CIDRs of further egress IPs that move with a VIP. The request's source address identifies the node.
type Hello struct {
	VIPs   []netip.Addr   `json:"vips"`
	Blocks cluster.Blocks `json:"blocks,omitempty"`
	// Stopped has the VIPs that none of the node's pods can use, each with the node's faults that drop the traffic to it.
	Stopped map[netip.Addr]cluster.Faults `json:"stopped,omitempty"`
	// Problems are the node's problems with routes, which go into the routes' conditions. There are at most MostProblems.
	Problems []cluster.Problem `json:"problems,omitempty"`
}

// Welcome is the answer to a Hello.
type Welcome struct {
	// Held are all VIPs of this holder. One hello counts for all of them.
	Held []netip.Addr `json:"held"`
	// AgainSeconds is when the holder expects the next hello.
	AgainSeconds int `json:"againSeconds"`
}

// Again returns the time until the next hello.
func (w Welcome) Again() time.Duration {
	return min(max(time.Duration(w.AgainSeconds)*time.Second, HelloEvery), helloAtLeastEvery)
}

// Greet sends a hello.
func (c *Client) Greet(ctx context.Context, hello Hello) (welcome Welcome, err error) {
	err = c.call(ctx, http.MethodPut, helloPath, hello, &welcome)
	return welcome, err
}

func (s *Server) handleHello(w http.ResponseWriter, r *http.Request, from netip.Addr) {
	var hello Hello
	if readBody(w, r, &hello) {
		welcome, err := s.Nodes.Greeted(from, hello)
		writeResult(w, welcome, err)
	}
}
