// Command bench measures what docs/internals/benchmarks.md says, in labs of its own, and
// writes it there: how long a failover takes, what
// the packet path costs, and how the programs bear many pods and routes.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/cluster"
)

func main() { os.Exit(run()) }

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, unix.SIGTERM, unix.SIGHUP)
	defer stop()
	if err := newCommand().ExecuteContext(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		return 1
	}
	return 0
}

// bench is one run of the command.
type bench struct {
	binary, prefix, out string
	beside              string // another build of the program, to compare with
	trials              int
	window              time.Duration
	handovers           int
	only                []string // of the variants of a section, by name; empty: all
	skipped             []string // variants of the current section
	command             string   // what to type to get the same
}

// section measures one part of the document.
type section struct {
	name, short string
	measure     func(*bench, context.Context) (string, error)
}

var sections = []section{
	{"peers", "every fault, beside keepalived with conntrackd", (*bench).peers},
	{"pauses", "what pauses and overload of healthy gateways cost, beside keepalived", (*bench).pauses},
	{"handover", "what it costs to move a VIP on purpose", (*bench).handover},
	{"throughput", "what the packet path carries", (*bench).throughput},
	{"path", "what a packet and a short connection cost on it, and what unselected pods pay", (*bench).path},
	{"cilium", "the CPU time beside the real Cilium, to its own egress gateway; runs unasked only with $CILIUM_BIN", (*bench).cilium},
	{"idle", "what the processes use without traffic", (*bench).idle},
	{"vips", "what thirty idle VIPs cost beside one", (*bench).idleVIPs},
	{"groups", "a crash and the idle cost with five and nine gateways in groups", (*bench).groups},
	{"cost", "what the gateways use at 50 connections a second, beside keepalived with conntrackd", (*bench).cost},
	{"flows", "replicated connections: lag, memory, catching up", (*bench).flows},
	{"blocks", "a block with 1,000 egress IPs in use, beside one VIP", (*bench).blocks},
	{"young", "how old a connection must be to survive a crash", (*bench).young},
	{"dense", "5,000 pods on one node, and 1,000 routes", (*bench).dense},
	{"scale", "500 and 5,000 nodes with 30 pods each, under churn", (*bench).scale},
	{"pairs", "whether the costs of pods, churn, connections, routes and four more axes multiply", (*bench).pairs},
}

// printedOnly are the sections without a table in the document. They run only when they are named.
var printedOnly = []string{"pairs"}

func newCommand() *cobra.Command {
	b := &bench{}
	names := make([]string, len(sections))
	long := "Measures, and writes what it measured into its part of the document.\n" +
		"A section that is named also measures and prints variants that the document lacks.\n\n" +
		"Sections (" + strings.Join(printedOnly, ", ") + " runs only when named, and prints its result):\n"
	for i, s := range sections {
		names[i] = s.name
		long += fmt.Sprintf("  %-11s %s\n", s.name, s.short)
	}
	c := &cobra.Command{
		Use: "bench [section...]", Short: "Measure what docs/internals/benchmarks.md says", Long: long,
		ValidArgs: names, Args: cobra.OnlyValidArgs, SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			b.command = commandLine(cmd, args)
			if b.trials < 1 {
				return fmt.Errorf("--trials %d: give at least 1, and 15 for figures to publish", b.trials)
			}
			if b.handovers < 1 {
				return fmt.Errorf("--handovers %d: give at least 1, and 50 for figures to publish", b.handovers)
			}
			if b.window < time.Second {
				return fmt.Errorf("--window %v: give at least 1s", b.window)
			}
			return b.run(cmd.Context(), args)
		},
	}
	f := c.Flags()
	f.IntVar(&b.trials, "trials", 15, "trials of each figure")
	f.DurationVar(&b.window, "window", 20*time.Second, "for which the section pairs watches the daemons of each site")
	f.IntVar(&b.handovers, "handovers", 50, "of the section handover; of rolling restarts a tenth of it")
	f.StringSliceVar(&b.only, "only", nil, "measure only these variants of a section, to look closer; write with care")
	f.StringVar(&b.out, "out", benchmarkFile, "document to write to; - only prints")
	f.StringVar(&b.binary, "binary", "bin/sallyport", "the sallyport program")
	f.StringVar(&b.beside, "beside", "", "another build, measured in the same rounds of peers, throughput, path, idle, vips and cost; go run ./e2e/released/build prints a release's")
	f.StringVar(&b.prefix, "prefix", "spb", "first part of the names of all namespaces")
	c.AddCommand(spinCommand(), instrumentCommand())
	return c
}

// commandLine is what to type for the same measurement: places are of no
// consequence and left out.
func commandLine(cmd *cobra.Command, args []string) string {
	words := append([]string{"bin/bench"}, args...)
	for _, name := range []string{"trials", "window", "handovers", "only"} {
		if f := cmd.Flags().Lookup(name); f.Changed {
			words = append(words, "--"+name, strings.Trim(f.Value.String(), "[]"))
		}
	}
	if cmd.Flags().Changed("beside") {
		words = append(words, "--beside", "PROGRAM")
	}
	return strings.Join(words, " ")
}

// run measures section after section, and keeps what it has when one goes wrong.
func (b *bench) run(ctx context.Context, wanted []string) error {
	var errs []error
	for _, s := range sections {
		byDefault := len(wanted) == 0 && !slices.Contains(printedOnly, s.name)
		if s.name == "cilium" && os.Getenv(cluster.CiliumEnv) == "" {
			byDefault = false
		}
		if (!byDefault && !slices.Contains(wanted, s.name)) || ctx.Err() != nil {
			continue
		}
		progress("%s: %s", s.name, s.short)
		if len(wanted) == 0 {
			b.skipped = unpublished[s.name]
		}
		began := time.Now()
		body, err := s.measure(b, ctx)
		if err == nil {
			m := measurement{section: s.name, tables: body, command: b.command, machine: describeMachine(), fullRun: len(wanted) == 0}
			fmt.Printf("%s: `%s`, in %s. %s\n\n%s\n", s.name, m.command, time.Since(began).Round(time.Second), m.machine, body)
			err = b.write(m)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.name, err))
		}
	}
	return errors.Join(append(errs, ctx.Err())...)
}

func (b *bench) wants(variant string) bool {
	if len(b.only) > 0 {
		return slices.Contains(b.only, variant)
	}
	return !slices.Contains(b.skipped, variant)
}

func progress(format string, args ...any) {
	fmt.Fprintf(os.Stderr, time.Now().Format("15:04:05 ")+format+"\n", args...)
}
