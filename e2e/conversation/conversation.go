package conversation

import (
	"fmt"
	"strings"
	"time"
)

// Side is one end of a conversation.
type Side int

// The client sends the first packet.
const (
	Client Side = iota
	Server
)

func (s Side) String() string { return [...]string{"client", "server"}[s] }

func (s Side) other() Side { return 1 - s }

// Conversation is a script for both ends.
type Conversation struct {
	Seed uint64
	UDP  bool
	// SourcePort is the client's port. With 0 the kernel chooses.
	SourcePort uint16
	// MSS limits TCP segments in both directions. 0 leaves the default.
	MSS int
	// SmallWindow keeps both receive buffers at their initial size, so that a slow reader soon closes its window.
	SmallWindow bool
	// Huge conversations carry gigabytes.
	Huge  bool
	Steps []Step
}

// Step is one part of a conversation. It returns an error if the conversation cannot continue.
type Step interface {
	run(*session) error
}

func describe(s Step) string { return strings.TrimPrefix(fmt.Sprintf("%T%+v", s, s), "conversation.") }

// Protocol is "TCP" or "UDP".
func (c Conversation) Protocol() string {
	if c.UDP {
		return "UDP"
	}
	return "TCP"
}

func (c Conversation) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, source port %d, MSS %d, small window %t", c.Protocol(), c.SourcePort, c.MSS, c.SmallWindow)
	for i, s := range c.Steps {
		fmt.Fprintf(&b, "\n%4d. %s", i+1, describe(s))
	}
	return b.String()
}

// The generated pauses assume that every host on the path has these conntrack timeouts.
const (
	// ShortTimeout is for TCP with unacknowledged data, with retransmissions or a closed window, for half-closed TCP,
	// and for a new UDP flow.
	ShortTimeout = 6 * time.Second
	// StreamTimeout is for a UDP flow that has been answered and has lasted for two seconds.
	StreamTimeout = 15 * time.Second
)

// Sysctls returns the settings, below /proc/sys/net, that the conversations need on every host of a path.
func Sysctls() []string {
	all := []string{
		fmt.Sprintf("netfilter/nf_conntrack_udp_timeout_stream=%.0f", StreamTimeout.Seconds()),
		"ipv4/tcp_ecn=1", "ipv4/tcp_fastopen=3",
		"ipv4/icmp_ratemask=0", "ipv6/icmp/ratemask=\n", // every datagram to a closed port gets its ICMP error
	}
	for _, name := range []string{"tcp_timeout_unacknowledged", "tcp_timeout_max_retrans", "tcp_timeout_fin_wait", "tcp_timeout_close_wait", "udp_timeout"} {
		all = append(all, fmt.Sprintf("netfilter/nf_conntrack_%s=%.0f", name, ShortTimeout.Seconds()))
	}
	return all
}

// A conversation with a source port in this range expects a rule of the node to set its DSCP.
const (
	FirstMarkedPort = 20000
	LastMarkedPort  = FirstMarkedPort + fixedPorts - 1

	fixedPorts = 10000 // marked ones, and as many unmarked ones below them
)

// Again returns the conversation for another try in the same network. A fixed source port changes, because a
// failed try leaves conntrack entries behind.
func (c Conversation) Again() Conversation {
	if c.SourcePort != 0 {
		c.SourcePort = c.SourcePort/fixedPorts*fixedPorts + (c.SourcePort+fixedPorts/4)%fixedPorts
	}
	return c
}
