//go:build linux

package main

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/agent"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/segment"
)

// segmentPortFlag is --segment-port, which gateway, agent and doctor share. The segment is a second VXLAN network, beside the
// pods' tunnel. It carries the VIPs that move by BGP (routed VIPs) or by a cloud's API (cloud VIPs). VIP.Routed is true for both
// kinds.
type segmentPortFlag struct{ port uint16 }

func (s *segmentPortFlag) register(f *pflag.FlagSet) {
	f.Uint16Var(&s.port, "segment-port", segment.DefaultPort, "UDP port of the VXLAN segment for routed and cloud VIPs, the same on all nodes")
}

// check returns an error if a routed VIP needs the port, and the port is 0, the tunnel's, or among those that are taken.
func (s *segmentPortFlag) check(c nodeConfig, taken ...uint16) error {
	hasRoutedVIP := slices.ContainsFunc(c.vips, func(v vip.VIP) bool { return v.Routed })
	if hasRoutedVIP && slices.Contains(append(taken, 0, c.tunnel.Port), s.port) {
		return fmt.Errorf("--segment-port %d: give a UDP port that neither the tunnel nor gossip uses, normally %d",
			s.port, segment.DefaultPort)
	}
	return nil
}

// agentSegment returns the settings with which an agent joins the VXLAN segment of the cloud VIPs. join is the value of --join,
// the gateways' addresses.
func (c *nodeFlags) agentSegment(r nodeConfig, port segmentPortFlag, join []string, log *slog.Logger) (agent.Segment, error) {
	s := agent.Segment{Port: port.port}
	if !slices.ContainsFunc(r.vips, func(v vip.VIP) bool { return v.Cloud }) {
		return s, nil
	}
	if len(join) == 0 {
		return s, errors.New("--join is missing: with a cloud VIP, give the agent the gateways' addresses, as on the gateways")
	}
	var err error
	s.Join, s.Peers, err = c.peers("agent", join, log)
	return s, errors.Join(err, port.check(r))
}

// checkHealthPort returns an error if --health-port cannot work. namesPort is the value of --names-port.
func checkHealthPort(port, namesPort uint16, vips []vip.VIP) error {
	switch {
	case port != 0 && port == namesPort:
		return fmt.Errorf("--health-port %d is --names-port: choose another port", port)
	case port != 0 && !slices.ContainsFunc(vips, func(v vip.VIP) bool { return v.Routed }):
		return fmt.Errorf("--health-port %d: it is only for routed and cloud VIPs: add ,cloud to --vip, or leave the flag out", port)
	}
	return nil
}
