//go:build linux

package main

import (
	"errors"
	"log/slog"

	"github.com/sallyport/sallyport/agent"
	"github.com/sallyport/sallyport/host/source/kube"
)

// startupTaint builds the agent's component that opens the node for new pods once the rules are in place. key (--startup-taint)
// names a taint that the component removes. With release (--release-node) it annotates the Node, which makes the chart's
// admission policy let go of the node's not-ready taint. The result is nil if neither flag is given.
func (c *nodeFlags) startupTaint(key string, release bool, log *slog.Logger) (agent.StartupTaint, error) {
	switch {
	case key == "" && !release:
		return nil, nil
	case c.source != "kube":
		return nil, errors.New("--startup-taint, --release-node: only Kubernetes nodes have taints: give --source kube, or remove the flag")
	}
	return kube.NewStartupTaint(c.cluster, c.nodeName, key, release, log)
}
