package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/vip"
)

// preflightFlags are the settings with which the gateway and the agent will later run on this host, for doctor --preflight to
// check.
type preflightFlags struct {
	node                        nodeFlags
	gossipPort, flowsPort, zone uint16
	segment                     segmentPortFlag
}

func (p *preflightFlags) register(f *pflag.FlagSet) {
	// Define the flags in a scratch set, and copy only those that --preflight uses.
	planned := pflag.NewFlagSet("", pflag.ContinueOnError)
	p.node.register(planned, "", "VIP that this host's gateway will hold (repeatable); leave it out on a host without a gateway")
	planned.Uint16Var(&p.gossipPort, "gossip-port", defaultGossipPort, "UDP and TCP port for gossip")
	planned.Uint16Var(&p.flowsPort, "flows-port", defaultFlowsPort, "TCP port for conntrack replication")
	planned.Uint16Var(&p.zone, "conntrack-zone", defaultZone, "conntrack zone of SNATed connections")
	p.segment.register(planned)
	for _, name := range []string{"vip", "tunnel-port", "mark-mask", "table-base", "rule-priority", "names-port", "gossip-port", "flows-port", "segment-port", "conntrack-zone"} {
		flag := planned.Lookup(name)
		flag.Usage = "with --preflight: " + flag.Usage
		f.AddFlag(flag)
	}
}

// run checks this host. httpAddrs are those that the agent and the gateway will listen on.
func (p *preflightFlags) run(cmd *cobra.Command, httpAddrs []string) (doctor.Report, error) {
	log, errLog := logger(cmd)
	tunnel, errTunnel := p.node.tunnelConfig()
	vips, errVIPs := vip.ParseAll(p.node.vips)
	if err := errors.Join(errLog, errTunnel, errVIPs); err != nil {
		return doctor.Report{}, err
	}
	plan := check.Planned{Tunnel: tunnel, VIPs: vips}
	listens := func(network string, port uint16, flag string) {
		plan.Ports = append(plan.Ports, check.Port{Network: network, Addr: fmt.Sprintf(":%d", port), Flag: flag})
	}
	listens("udp", tunnel.Port, "--tunnel-port")
	for _, addr := range httpAddrs {
		if strings.HasPrefix(addr, survey.SSH) {
			return doctor.Report{}, fmt.Errorf("--http %s: --preflight checks only this host: run it on the other host", addr)
		}
		plan.Ports = append(plan.Ports, check.Port{Network: "tcp", Addr: addr, Flag: "--http"})
	}
	if slices.ContainsFunc(vips, func(v vip.VIP) bool { return v.Routed }) {
		listens("udp", p.segment.port, "--segment-port")
	}
	if len(vips) > 0 { // this host will run a gateway
		plan.Zone = p.zone
		listens("udp", p.gossipPort, "--gossip-port")
		listens("tcp", p.gossipPort, "--gossip-port")
		listens("tcp", p.flowsPort, "--flows-port")
		listens("tcp", p.node.namesPort, "--names-port")
	}
	return check.Preflight(cmd.Context(), plan, log)
}
