package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/probe/continuous"
)

// continuousFlags are the flags of probe --for.
type continuousFlags struct {
	continuous.Config
	output string
}

func (w *continuousFlags) register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.DurationVar(&w.For, "for", 0, "keep one TCP connection and open new ones for this long, as during a failover")
	f.DurationVar(&w.MaxGap, "max-gap", 10*time.Second, "with --for: longest time without a reply that passes")
	f.Float64Var(&w.MaxLoss, "max-loss", 2, "with --for: percentage of new connections that may be lost outside the longest gap")
	f.BoolVar(&w.UDP, "udp", false, "with --for: also keep a UDP flow to the same port")
	f.StringVarP(&w.output, "output", "o", "text", "with --for: output format, text or json")
}

// requested reports whether the user asks for a continuous probe. That is so with --for. It is also so if --max-gap, --max-loss
// or --udp is on the command line, so that validate can complain of the missing --for. Environment variables for those three do
// not count.
func (w *continuousFlags) requested(cmd *cobra.Command) bool {
	isGiven := func(name string) bool { return onCommandLine(cmd.Flags(), name) }
	return cmd.Flags().Changed("for") || slices.ContainsFunc([]string{"max-gap", "max-loss", "udp"}, isGiven)
}

func (w *continuousFlags) validate(cmd *cobra.Command, to cluster.Packet) error {
	switch {
	case !cmd.Flags().Changed("for"):
		return errors.New("--max-gap, --max-loss and --udp need --for: add a duration, such as --for 30s")
	case w.For <= 0:
		return errors.New("--for: give a duration above zero, such as 30s")
	case w.MaxGap <= 0:
		return fmt.Errorf("--max-gap %v: give a duration above zero, such as 10s", w.MaxGap)
	case !(w.MaxLoss >= 0 && w.MaxLoss <= 100): // also NaN
		return fmt.Errorf("--max-loss %v: give a percentage from 0 to 100", w.MaxLoss)
	case w.output != "text" && w.output != "json":
		return fmt.Errorf("--output %s: choose text or json", w.output)
	case to.Protocol != cluster.TCP:
		return errors.New("--for watches TCP connections: give a TCP port, and add --udp for a UDP flow")
	case onCommandLine(cmd.Flags(), "echo-url"):
		return errors.New(`--for cannot use --echo-url: run "sallyport reflect" at the destination to check the source`)
	}
	return nil
}

func (w *continuousFlags) run(cmd *cobra.Command, host string, to cluster.Packet, expected []netip.Addr, reportFile string) error {
	if err := w.validate(cmd, to); err != nil {
		return err
	}
	events := cmd.OutOrStdout()
	if w.output == "json" {
		events = cmd.ErrOrStderr()
	}
	w.To = net.JoinHostPort(cmp.Or(host, to.Dst.String()), strconv.Itoa(int(to.Port)))
	w.Expect = expected
	w.OnEvent = func(at time.Duration, event string) { safePrintf(events, "%5.1f s  %s\n", at.Seconds(), event) }
	r, err := continuous.Run(cmd.Context(), w.Config)
	if err != nil {
		return err
	}
	text, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode the result: %w", err)
	}
	if w.output == "json" {
		fmt.Fprintln(cmd.OutOrStdout(), string(text))
	} else {
		printContinuousResult(cmd.OutOrStdout(), r)
	}
	if reportFile != "" {
		if err := os.WriteFile(reportFile, text, 0o644); err != nil {
			return fmt.Errorf("--report: %w", err)
		}
	}
	if r.Verdict != continuous.Pass {
		return errAlreadyPrinted
	}
	return nil
}

// printContinuousResult prints the result as text. The last line has the verdict, with its reasons.
func printContinuousResult(w io.Writer, r continuous.Result) {
	for _, source := range slices.SortedFunc(maps.Keys(r.Sources), netip.Addr.Compare) {
		safePrintf(w, "Source %s: %d connections\n", source, r.Sources[source])
	}
	if r.NewConnections != nil {
		conns := r.NewConnections
		safePrintf(w, "New connections: longest gap %.1f s, %d of %d lost\n", conns.LongestGapSeconds, conns.Lost, conns.Attempts)
	}
	if r.LongLived != nil {
		safePrintf(w, "Kept connection: longest gap %.1f s\n", r.LongLived.LongestGapSeconds)
	}
	if r.UDP != nil {
		safePrintf(w, "UDP flow: longest gap %.1f s\n", r.UDP.LongestGapSeconds)
	}
	details := slices.Clone(r.Failures)
	for _, what := range r.Unchecked {
		details = append(details, "did not check "+what)
	}
	if len(details) == 0 {
		safePrintf(w, "%s\n", r.Verdict)
		return
	}
	safePrintf(w, "%s: %s\n", r.Verdict, strings.Join(details, "; "))
}
