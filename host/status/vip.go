package status

import (
	"net/netip"
	"time"
)

// VIP is a VIP as one gateway ("this replica") sees it. An agent knows only the address.
type VIP struct {
	Addr      netip.Addr `json:"vip"`
	Inside    netip.Addr `json:"inside,omitzero"` // where nodes tunnel to, if the option via= of --vip gives an address
	Interface string     `json:"interface,omitempty"`
	Holder    string     `json:"holder"` // "" when none is known
	Held      bool       `json:"held"`   // by this replica
	// Since is when it became known that Holder holds the VIP, or that nobody does.
	Since    time.Time `json:"since,omitzero"`
	Term     uint64    `json:"term"`     // the election's term
	Voters   []string  `json:"voters"`   // gateways heard from within the last lease, this one included
	Replicas int       `json:"replicas"` // how many gateways vote, reachable or not
	// LeaseSeconds is what is left of this replica's own lease.
	LeaseSeconds float64 `json:"leaseSeconds"`
	// HeartbeatSeconds is how long a quorum took to answer the last heartbeat.
	HeartbeatSeconds float64           `json:"heartbeatSeconds"`
	Transitions      map[string]uint64 `json:"transitions"` // changes of holder seen, by reason
	// WithoutHolderSeconds is the total time since this replica's start in which it knew of no holder.
	WithoutHolderSeconds float64 `json:"withoutHolderSeconds"`
	// Failover is the last failover that this replica saw; nil: none.
	Failover *Failover `json:"failover,omitempty"`
	// DuplicateOwners is how often another host was seen to claim the VIP.
	DuplicateOwners uint64 `json:"duplicateOwners"`
	// WhyIneligible says why this replica is not eligible to hold the VIP. It is "" if it is eligible.
	WhyIneligible string `json:"barred,omitempty"`
	// Nodes is nil unless --vip has the node selectors node= or prefer=. ExcludedByNode is true if this replica's node does not
	// match node=, which is no fault.
	Nodes          *Nodes `json:"nodes,omitempty"`
	ExcludedByNode bool   `json:"excluded,omitempty"`
	// Impaired names the kinds of this replica's problems that harm the VIP's traffic here. They make this replica the last
	// choice as holder.
	Impaired []string `json:"impaired,omitempty"`
	// Connections counts the VIP's connections in this kernel. Ports lists the destinations that are closest to running
	// out of source ports, the worst first. Both are counted every 15 to 60 seconds.
	Connections int       `json:"connections"`
	Ports       []PortUse `json:"ports,omitempty"`
	// Replication of the VIP's connections; nil: there is none.
	Replication *Replication `json:"replication,omitempty"`
	// Cloud is nil unless the VIP is moved through a cloud's API.
	Cloud *Cloud `json:"cloud,omitempty"`
	// Relay is nil unless the VIP is routed: moved by BGP or a cloud's API, and not by ARP or NDP.
	Relay *Relay `json:"relay,omitempty"`

	// Routes are the names of the routes that use the VIP. Free is true if the gateway knows that there are none. An empty
	// Routes alone may only mean that the gateway has not applied the routes yet.
	Routes []string `json:"routes,omitempty"`
	Free   bool     `json:"free,omitempty"`
	// Block is a CIDR of further egress IPs that move with the VIP. BlockUsed is how many of them routes use.
	Block     netip.Prefix `json:"block,omitzero"`
	BlockUsed int          `json:"blockUsed,omitempty"`

	// WhyNotAssigned says why the address is not on the interface although this replica holds the VIP. Conflict says that
	// another host claims it as well. A status lists both among its problems.
	WhyNotAssigned string `json:"-"`
	Conflict       string `json:"-"`
}

// VoteOnly is the value of VIP.WhyIneligible on a replica that is configured never to hold a VIP. It is no fault.
const VoteOnly = "this gateway only votes (--vote-only)"

// Carries reports whether the address is the VIP or in its block.
func (v VIP) Carries(addr netip.Addr) bool { return v.Addr == addr || v.Block.Contains(addr) }

// Quorum returns how many replicas must hear each other for one of them to hold the VIP.
func (v VIP) Quorum() int { return v.Replicas/2 + 1 }

// Failover is a change from one holder to the next.
type Failover struct {
	At     time.Time `json:"at"`
	From   string    `json:"from"`
	To     string    `json:"to"`
	Reason string    `json:"reason"` // why From stopped holding the VIP
	// Seconds is the time from the old holder's last sign of life to the new holder's first.
	Seconds float64 `json:"seconds"`
}

// Replication is the state of replicating one VIP's connections, as one gateway sees it.
type Replication struct {
	InSync    bool      `json:"inStep"` // on a standby: it has caught up with the holder
	Standbys  []Standby `json:"standbys,omitempty"`
	Bytes     uint64    `json:"bytes"`     // sent and received
	Snapshots uint64    `json:"snapshots"` // full copies of the entries, sent to standbys
	Refused   uint64    `json:"refused"`   // entries that this kernel refused because its table was full
	Overruns  uint64    `json:"overruns"`  // times that this kernel's events came faster than they were read
	// AwaitsHolder is Standby.AwaitsHolder, on the standby.
	AwaitsHolder bool `json:"awaitsHolder,omitempty"`
}

// Standby is a standby as the holder sees it.
type Standby struct {
	Name       string  `json:"name"`
	InSync     bool    `json:"inStep"` // it has caught up, apart from its lag
	LagSeconds float64 `json:"lagSeconds"`
	// Callbacks says that the standby also gets the inbound connections to the VIP. Every standby does, so it is always true.
	Callbacks bool `json:"callbacks"`
	// AwaitsHolder says that the standby is not in sync only because it has just ended connections before the holder. That is
	// routine when a pod is deleted. The standby would restore them if it took over.
	AwaitsHolder bool `json:"awaitsHolder,omitempty"`
}

// Relay counts the packets of a routed VIP that pass through a gateway other than the holder. That happens while the network
// still delivers the VIP to that gateway. A cloud also accepts the VIP's outgoing packets only from that gateway, so the holder
// sends copies of them to the other gateways.
type Relay struct {
	Sent     uint64 `json:"sent"`     // relayed by this gateway to the holder
	Received uint64 `json:"received"` // relayed to this gateway as the holder
	Outbound uint64 `json:"outbound"` // copies of the holder's packets that this gateway sent to partners, in a cloud
	// Seconds is for how long packets have kept being relayed to this holder; 0 while the network delivers here.
	Seconds float64 `json:"seconds"`
}

// IsQuorum reports whether so many of the gateways are enough to elect a holder.
func IsQuorum(voters, replicas int) bool { return voters > replicas/2 }
