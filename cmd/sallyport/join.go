//go:build linux

package main

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"

	"github.com/sallyport/sallyport/gateway"
	"github.com/sallyport/sallyport/host/source/kube"
)

// peers splits --join into plain addresses and, if it has a kube: entry, a lookup of the gateways in the cluster. program is
// "agent" or "gateway".
func (c *nodeFlags) peers(program string, join []string, log *slog.Logger) (addrs []string, peers gateway.Peers, err error) {
	addrs, inCluster := splitJoin(join)
	switch len(inCluster) {
	case 0:
		return addrs, nil, nil
	case 1:
	default:
		return nil, nil, errors.New("--join: give kube:NAMESPACE/LABELSELECTOR once")
	}
	cluster, err := c.connect(program, log)
	if err != nil {
		return nil, nil, err
	}
	peers, err = kube.NewPeers(cluster, inCluster[0], filepath.Join(c.stateDir, program+"-peers.json"), log)
	return addrs, peers, err
}

// splitJoin separates the kube: entries from addresses. The flag parser has cut label selectors at their commas, so an
// entry that contains "=" is joined to the preceding selector again.
func splitJoin(join []string) (addrs, inCluster []string) {
	for _, entry := range join {
		switch {
		case strings.HasPrefix(entry, kube.Join):
			inCluster = append(inCluster, entry)
		case strings.Contains(entry, "=") && len(inCluster) > 0:
			inCluster[len(inCluster)-1] += "," + entry
		default:
			addrs = append(addrs, entry)
		}
	}
	return addrs, inCluster
}
