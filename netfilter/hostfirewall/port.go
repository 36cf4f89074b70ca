package hostfirewall

import (
	"context"
	"strconv"

	"github.com/sallyport/sallyport/host/child"
	"github.com/sallyport/sallyport/netfilter"
)

// KeepPort is Accepts.Keep for the packets to a UDP port that the table has admitted, and so left untracked. Port 0
// removes the rules.
func KeepPort(table string, ipv6 bool, port uint16) error {
	var rules map[netfilter.Hook][][]string
	if port != 0 {
		admitted := [][]string{{"-p", "udp", "--dport", strconv.Itoa(int(port)), "-m", "conntrack", "--ctstate", "UNTRACKED"}}
		rules = map[netfilter.Hook][][]string{netfilter.InputFilter: admitted, netfilter.OutputFilter: admitted}
	}
	ctx, cancel := context.WithTimeout(context.Background(), child.Timeout) // for all programs: the caller's loop sees no progress
	defer cancel()
	return keepAll(ctx, ipv6, "--comment "+table, rules)
}
