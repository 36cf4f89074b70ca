package nft

import (
	"os"
	"strings"
)

// PacketsAreQueued reports whether a packet waits in an NFQUEUE of the calling thread's network namespace. The kernel
// drops all such packets when any netfilter hook is removed (net/netfilter/core.c, __nf_unregister_net_hook).
func PacketsAreQueued() bool {
	text, _ := os.ReadFile("/proc/thread-self/net/netfilter/nfnetlink_queue") // missing until a queue is used
	for queue := range strings.Lines(string(text)) {
		if fields := strings.Fields(queue); len(fields) > 2 && fields[2] != "0" { // the queue's number, listener and length
			return true
		}
	}
	return false
}
