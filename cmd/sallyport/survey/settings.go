package survey

import (
	"context"
	"net/netip"
	"slices"
	"strings"
)

// Settings are what decides the gateways' plan, besides the cluster's objects.
type Settings struct {
	VIPs              []string // the values of --vip
	Internal, PodPool []netip.Prefix
	Names             map[string][]netip.Addr // the addresses of hostnames, as far as the gateways have answered
}

// FetchSettings reads the arguments of the newest gateway's pod, or of an agent's if the gateways are outside the cluster. If the
// account may ask the gateways, it adds the addresses that they have for hostnames.
func FetchSettings(ctx context.Context, c Config, cluster Installation, forwarder Forwarder) (Settings, error) {
	pods, err := c.pods(ctx, cluster)
	if err != nil {
		return Settings{}, err
	}
	newest := pods[0]
	for _, p := range pods {
		own, other := p.Labels[componentLabel], newest.Labels[componentLabel]
		isFirstGateway := own == "gateway" && other != own
		isNewer := own == other && p.CreationTimestamp.After(newest.CreationTimestamp.Time)
		if isFirstGateway || isNewer {
			newest = p
		}
	}
	s := Settings{Names: map[string][]netip.Addr{}}
	for _, arg := range newest.Spec.Containers[0].Args {
		switch flag, value, _ := strings.Cut(arg, "="); flag {
		case "--vip":
			s.VIPs = append(s.VIPs, value)
		case "--internal-cidr":
			s.Internal = append(s.Internal, prefixesIn(value)...)
		case "--pod-pool":
			s.PodPool = append(s.PodPool, prefixesIn(value)...)
		}
	}
	gateways, _ := AskGateways(ctx, c, cluster, forwarder) // without them, the caller resolves the hostnames
	for _, g := range gateways {
		for _, entry := range g.Status.Names {
			current, former := entry.Split()
			s.Names[entry.Host] = slices.Concat(s.Names[entry.Host], current, former)
		}
	}
	return s, nil
}

// prefixesIn parses a flag's list of CIDRs, which the chart has validated.
func prefixesIn(list string) (all []netip.Prefix) {
	for text := range strings.SplitSeq(list, ",") {
		if p, err := netip.ParsePrefix(text); err == nil {
			all = append(all, p)
		}
	}
	return all
}
