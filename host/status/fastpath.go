package status

// FastPath counts the traffic that has bypassed netfilter on this node since the agent or gateway started. Neither the node's
// conntrack nor an agent's own counters see that traffic; a gateway adds it to its routes' counters.
type FastPath struct {
	On         bool   `json:"on"`
	Flows      int    `json:"flows"`      // connections on the fast path now
	PacketsOut uint64 `json:"packetsOut"` // sent by pods
	BytesOut   uint64 `json:"bytesOut"`
	PacketsIn  uint64 `json:"packetsIn"`
	BytesIn    uint64 `json:"bytesIn"`
	// Share is the fraction, from 0 to 1, of the eligible packets that took the fast path.
	Share float64 `json:"share"`
	// SlowTraffic lists the traffic that still goes through netfilter.
	SlowTraffic []SlowTraffic `json:"aside,omitempty"`
}

// SlowTraffic names an interface, or a kind of traffic, that does not use the fast path, and the reason.
type SlowTraffic struct {
	Where string `json:"where"`
	Why   string `json:"why"`
}
