package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The second oracle: status, doctor and trace tell the truth.

// admit returns an error unless the tools report an outage with the cause of one of the troubles.
func (w *world) admit(ctx context.Context, site Site, present troubles) error {
	problems, err := w.problems(ctx)
	if err != nil {
		return err
	}
	if !present.any(func(t *Trouble) bool { return t.cause != nil && slices.ContainsFunc(problems, t.cause.MatchString) }) {
		return fmt.Errorf("status does not name the cause, but has the problems %q", problems)
	}
	if said, failed, err := w.tool("doctor"); err != nil || !failed {
		return errors.Join(err, fmt.Errorf("doctor exits with 0: %s", said))
	}
	for i := range site.vips() {
		if _, err := w.SeenAs(pinned(i), lab.PartnerAddr, probeTimeout); err == nil {
			continue
		}
		said, failed, err := w.trace(pinned(i), lab.PartnerAddr)
		if err == nil && !failed {
			err = fmt.Errorf("trace finds nothing wrong with a flow that fails: %s", said)
		}
		return err
	}
	return nil
}

// content returns an error if a tool reports anything.
func (w *world) content(ctx context.Context, site Site) error {
	if problems, err := w.problems(ctx); err != nil || len(problems) > 0 {
		return errors.Join(err, fmt.Errorf("status has the problems %q", problems))
	}
	if said, failed, err := w.tool("doctor"); err != nil || failed {
		return errors.Join(err, fmt.Errorf("doctor finds something: %s", said))
	}
	for _, partner := range site.inFamilies(lab.PartnerAddr) {
		if said, failed, err := w.trace(selected(workerNode), partner); err != nil || failed {
			return errors.Join(err, fmt.Errorf("trace finds something: %s", said))
		}
	}
	return nil
}

// running returns the programs that are alive.
func (w *world) running() (programs []*lab.Program) {
	for j := 1; j <= w.Options.Nodes; j++ {
		for _, role := range bothRoles {
			if p, err := w.Program(role, j); err == nil && p.Alive() {
				programs = append(programs, p)
			}
		}
	}
	return programs
}

// problems returns the problems in the status of all running programs.
func (w *world) problems(ctx context.Context) (problems []string, _ error) {
	for _, p := range w.running() {
		s, err := w.TypedStatus(ctx, p.Role, p.Node)
		if err != nil {
			return nil, err
		}
		for _, problem := range s.Problems {
			problems = append(problems, fmt.Sprintf("%s on n%d: %s: %s", p.Role, p.Node, problem.Reason, problem))
		}
	}
	return problems, nil
}

func (w *world) trace(pod string, partner netip.Addr) (said string, failed bool, _ error) {
	return w.tool("trace", pod+".default", netip.AddrPortFrom(partner, lab.TCPPort).String())
}

// tool runs a command on the worker, for all running programs. It has failed if it found something or lacks an answer.
func (w *world) tool(args ...string) (said string, failed bool, _ error) {
	var addrs []string
	for _, p := range w.running() {
		port := map[lab.Role]uint16{lab.Gateway: 9871, lab.Agent: 9872}[p.Role]
		addrs = append(addrs, netip.AddrPortFrom(w.NodeIP(p.Node), port).String())
	}
	said, err := w.Exec(lab.NodeName(workerNode), w.Options.Binary, append(args, "--timeout", "30s", "--http-token-file", w.TokenFile(), "--http", strings.Join(addrs, ","))...)
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		return said, true, nil
	}
	return said, false, err
}
