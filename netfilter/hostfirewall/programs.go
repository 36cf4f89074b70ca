// Package hostfirewall deals with the host's own iptables rules, in both variants. It keeps our accept rules in chains
// whose policy is DROP, counts the packets of ours that the host's firewall drops, finds rules that write our marks,
// and removes the rules that earlier releases made with iptables.
package hostfirewall

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// variant is one of the two rule sets that the kernel has for iptables. A host may have
// rules in both, and packets then meet both.
type variant string

const (
	modern variant = "iptables-nft"
	legacy variant = "iptables-legacy"
)

// lockSeconds is how long a change waits for the xtables lock.
const lockSeconds = 5

// save lists all rules, or returns exec.ErrNotFound if the variant is not installed. It runs iptables-legacy only if
// the kernel already has legacy tables, because running it would create them.
func (v variant) save(ctx context.Context) (string, error) {
	if v == legacy {
		if names, err := os.ReadFile("/proc/thread-self/net/ip_tables_names"); err != nil || len(names) == 0 {
			return "", nil
		}
	}
	return run(ctx, "", string(v)+"-save")
}

// run starts the program on the caller's thread, which decides the network namespace.
func run(ctx context.Context, input, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	var out, wrong bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &wrong
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, strings.TrimSpace(wrong.String()))
	}
	return out.String(), nil
}
