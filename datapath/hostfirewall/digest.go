package hostfirewall

import (
	"context"
	"fmt"
	"hash/fnv"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/subprocess"
)

// LegacyDigest returns a hash of the rules in the "filter" table of iptables-legacy, by which the caller notices changes. It
// returns 0 if there is no such table or it cannot be read.
func LegacyDigest(ctx context.Context, family inet.Family) uint64 {
	if !hasLegacyFilter(family) {
		return 0
	}
	rules, err := subprocess.Run(ctx, "", legacy.program(family)+"-save", "-t", "filter")
	if err != nil {
		return 0
	}
	sum := fnv.New64a()
	for line := range strings.Lines(rules) {
		switch line[0] {
		case ':': // a chain with its policy
			policy, _, _ := strings.Cut(line, "[") // its counters follow
			fmt.Fprint(sum, policy)
		case '-': // a rule
			fmt.Fprint(sum, line)
		}
	}
	return sum.Sum64()
}
