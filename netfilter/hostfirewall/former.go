package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Earlier releases could make their rules by iptables and ipset. Chains were named after
// the table that they stood for, SALLY-NODE-STEER for sally_node, sets likewise:
// sally_node4:peers.a.
const (
	chainPrefix = "SALLY-"
	setPrefix   = "sally"
	madeMarker  = chainPrefix + "/MADE" // an empty chain that marks a table of iptables-nft as created by us
)

// RemoveFormer takes out what earlier releases made by iptables for one table of ours.
func RemoveFormer(ctx context.Context, table string) error {
	return remove(ctx, chainPrefix+strings.ToUpper(strings.TrimPrefix(table, "sally_"))+"-", table+"4:")
}

// RemoveAllFormer takes out all that earlier releases made by iptables.
func RemoveAllFormer(ctx context.Context) error { return remove(ctx, chainPrefix, setPrefix) }

func remove(ctx context.Context, chains, sets string) error {
	var errs []error
	for _, v := range []variant{modern, legacy} {
		rules, err := v.save(ctx, false)
		if errors.Is(err, exec.ErrNotFound) {
			continue // nothing was made with it here
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if script := removal(rules, chains); script != "" {
			if _, err := run(ctx, script, string(v)+"-restore", "--noflush", "--wait", strconv.Itoa(lockSeconds)); err != nil {
				errs = append(errs, fmt.Errorf("remove the chains %s… that an earlier release made: %w", chains, err))
			}
		}
	}
	return errors.Join(append(errs, removeSets(ctx, sets))...)
}

// removal returns the input for iptables-restore that deletes the chains with the prefix and the jumps to them. rules
// is the output of iptables-save.
func removal(rules, prefix string) string {
	var script strings.Builder
	for table := range strings.SplitSeq(rules, "COMMIT\n") {
		var name string
		var jumps, empty, drop []string
		others := false // the table also has chains of our other program
		for line := range strings.Lines(table) {
			line = strings.TrimSpace(line)
			chain, _, _ := strings.Cut(strings.TrimPrefix(line, ":"), " ")
			switch {
			case strings.HasPrefix(line, "*"):
				name = line
			case strings.HasPrefix(line, ":"+prefix) && chain != madeMarker:
				empty, drop = append(empty, "-F "+chain), append(drop, "-X "+chain)
			case strings.HasPrefix(line, ":"+chainPrefix) && chain != madeMarker:
				others = true
			case strings.HasPrefix(line, "-A ") && !strings.HasPrefix(line, "-A "+chainPrefix) && slices.Contains(drop, "-X "+jumpedTo(line)):
				jumps = append(jumps, "-D "+strings.TrimPrefix(line, "-A "))
			}
		}
		if !others && strings.Contains(table, ":"+madeMarker+" ") {
			drop = append(drop, "-X "+madeMarker)
		}
		if len(drop) > 0 {
			lines := append(append(append([]string{name}, jumps...), empty...), drop...)
			script.WriteString(strings.Join(lines, "\n") + "\nCOMMIT\n")
		}
	}
	return script.String()
}

// jumpedTo returns the chain that a rule jumps to.
func jumpedTo(rule string) string { return rule[strings.LastIndex(rule, " -j ")+len(" -j "):] }

// removeSets destroys the ipsets with the prefix. It retries for a while, because the kernel releases deleted rules of
// iptables-nft, and with them their sets, only after a delay.
func removeSets(ctx context.Context, prefix string) error {
	names, err := run(ctx, "", "ipset", "list", "-name")
	if err != nil {
		// Without the ipset program, or without kernel support for it, no set was ever made here.
		if errors.Is(err, exec.ErrNotFound) || strings.Contains(err.Error(), "Cannot open session to kernel") || strings.Contains(err.Error(), "Kernel support protocol versions") {
			return nil
		}
		return err
	}
	var script strings.Builder
	for name := range strings.FieldsSeq(names) {
		if strings.HasPrefix(name, prefix) {
			script.WriteString("destroy " + name + "\n")
		}
	}
	if script.Len() == 0 {
		return nil
	}
	for range 40 {
		if _, err = run(ctx, script.String(), "ipset", "restore", "-exist"); err == nil || ctx.Err() != nil {
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	if err != nil {
		return fmt.Errorf("remove the sets %s… that an earlier release made: %w", prefix, err)
	}
	return nil
}
