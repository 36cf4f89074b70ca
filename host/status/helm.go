package status

import (
	"regexp"
	"strings"
)

// HelmValues has the chart's value for each flag that advice may name.
var HelmValues = map[string]string{
	"--audit-log":           "gateway.audit.output",
	"--audit-queue":         "gateway.audit.queue",
	"--cni-bin-dir":         "agent.cni.binDir",
	"--cni-conf-dir":        "agent.cni.confDir",
	"--conntrack-zone":      "gateway.conntrackZone",
	"--fair-shares":         "gateway.fairShares",
	"--fast-path":           "agent.fastPath",
	"--flows-port":          "replication.port",
	"--gossip-port":         "gossip.port",
	"--health-port":         "cloud.healthPort",
	"--http-token-file":     "http.tokenSecret",
	"--internal-cidr":       "cluster.internalCIDRs",
	"--mark-mask":           "kernel.markMask",
	"--names-port":          "names.port",
	"--names-server":        "names.servers",
	"--node-ports":          "cluster.nodePorts",
	"--outside-gateways":    "gateway.outside",
	"--pod-pool":            "cluster.podCIDRs",
	"--pod-cidr":            "cluster.podCIDRs",
	"--priority":            "gateway.priority",
	"--replicas":            "gateway.replicas",
	"--request-retry":       "agent.requestRetry",
	"--rule-priority":       "kernel.rulePriority",
	"--segment-port":        "gateway.segmentPort",
	"--skip-firewall-check": "cloud.skipFirewallCheck",
	"--syn-retry":           "agent.synRetry",
	"--table-base":          "kernel.tableBase",
	"--timing":              "gateway.timing",
	"--tunnel-device":       "tunnel.device",
	"--tunnel-port":         "tunnel.port",
	"--tunnel-vni":          "tunnel.vni",
	"--vip":                 "gateway.vips",
}

// flagInText matches a flag, such as "--vip", for ForHelm to replace. Two uses of a flag must stay as they are:
//   - in a command for the reader to type: "sallyport doctor --vip"
//   - where the text names the Helm value already: "--vip (Helm: ...)"
//
// There the match includes the words around the flag. It is then no key of HelmValues, and is not replaced.
var flagInText = regexp.MustCompile(`(sallyport \w+ |[\w-]+)?--[a-z][a-z-]*( \(Helm)?`)

// ForHelm rewrites advice for a reader in a cluster. Messages name flags, which the chart sets from its values.
func ForHelm(text string) string {
	if !strings.Contains(text, "--") { // a shortcut: this runs for every route's conditions each second
		return text
	}
	return flagInText.ReplaceAllStringFunc(text, func(flag string) string {
		if value, known := HelmValues[flag]; known {
			return "Helm value " + value
		}
		return flag
	})
}
