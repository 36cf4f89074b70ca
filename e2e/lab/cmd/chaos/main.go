// Command chaos injects random faults into a lab, and checks Sallyport's guarantees.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/chaos"
	"github.com/sallyport/sallyport/e2e/lab"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, unix.SIGTERM, unix.SIGHUP)
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process; the lab's guard then removes the lab
	err := newCommand().ExecuteContext(ctx)
	if errors.Is(err, context.Canceled) {
		err = errors.New("interrupted")
	}
	if err != nil {
		fmt.Println("chaos: FAILED:", err)
		os.Exit(1)
	}
	fmt.Println("chaos: ok")
}

// longest that a fault lasts, for each timing: a few leases are in it, and not so much
// that a TCP connection waits for minutes to try again.
var longest = map[string]time.Duration{"default": 5 * time.Second, "auto": 5 * time.Second, "fast": 2 * time.Second, "cloud": 5 * time.Second, "wan": 12 * time.Second}

func newCommand() *cobra.Command {
	o := chaos.Options{Out: os.Stdout}
	var plan bool
	c := &cobra.Command{
		Use: "chaos", Short: "Break a lab at random and watch what holds", Args: cobra.NoArgs,
		Long: `Builds three nodes, their pods and a partner out of network namespaces and lets one fault
follow another at random, sometimes several at once, under constant traffic. Seen from
outside, all the time: never two nodes answer for a VIP; no packet arrives with a wrong
source; traffic is back soon while a quorum is whole, and all of it when faults have ended;
no established connection is lost by a single fault. The seed decides what happens.

With --lasting, the seed also draws a configuration and operators' actions, and faults stay
while their node lives on. While one gateway could carry the traffic, every flow must be
answered within 45 s. While a flow fails, status must name the cause, and doctor and trace
must fail. While all is well, they must report nothing.

With --healthy, the seed draws a configuration, harmless oddities and routine work, and no
fault. No connection may end, no packet may have a wrong source, no VIP may move unasked,
and status and doctor must be quiet. To run several seeds at once, give each a --prefix.

With --contained, the seed draws one lasting fault of one tenant's VIP, route, network or
address family. Another tenant and all hosts must be unharmed.

With --edits, the seed draws edits of routes that carry traffic, and each program gets them
up to 2 s apart. No connection may hang, and none that keeps its VIP may be disturbed.

With --leaks, the seed draws events of a cluster's life, such as a reboot or a replaced route.
The programs have their default settings. No packet of a selected pod may reach the partner
from another source than its VIP, and other pods may lose nothing.

With --groups, node= gives each VIP to three or two of five gateways, and labels get lost and
move. No other gateway may take the VIP or keep its connections, and one group's outage must
not harm the other. --healthy draws groups by itself, from seed 20 on.

Needs root; leaves nothing behind but its report of a violation.`,
		SilenceUsage: true, SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Longest = longest[cmp.Or(o.Timing, "default")]; o.Longest == 0 {
				return fmt.Errorf("--timing %q: give default, auto, fast, cloud or wan", o.Timing)
			}
			if o.SecondRouter && !o.Healthy && !o.Lasting {
				return errors.New("--second-router needs --healthy or --lasting")
			}
			if (o.Conditions || o.Outages) && !o.Lasting {
				return errors.New("--conditions and --outages need --lasting")
			}
			if o.Lasting && o.Lab.Routed {
				return errors.New("--lasting draws the network from the seed: leave out --routed")
			}
			if !o.Healthy && (o.From != "" || len(o.Oddities) > 0) {
				return errors.New("--from and --oddities need --healthy")
			}
			if len(o.Lab.Outside) > 0 && !o.Healthy && !o.Lasting {
				return errors.New("--outside needs --healthy or --lasting")
			}
			if plan && o.Leaks {
				life := chaos.LifeOf(o.Seed, cmp.Or(o.Last, chaos.UsualEvents))
				fmt.Println(life)
				for _, e := range life.Events {
					fmt.Println(e)
				}
				return nil
			}
			if plan && o.Edits {
				for _, c := range chaos.Chapters(o.Seed, cmp.Or(o.Last, chaos.UsualChapters)) {
					fmt.Println(c)
				}
				return nil
			}
			if plan && o.Healthy {
				day, err := chaos.DayOf(o.Seed, o.Oddities...)
				if err == nil {
					fmt.Println(day)
				}
				return err
			}
			if plan && o.Contained {
				fmt.Println(o.Mishap())
				return nil
			}
			if plan && o.Lasting {
				fmt.Println(o.Site())
				for t := range o.Turns() {
					if t.Number > 50 {
						return nil
					}
					fmt.Println(t)
				}
				return nil
			}
			if plan {
				for s := range o.Steps() {
					if s.Number > 50 {
						break
					}
					fmt.Println(s)
				}
				return nil
			}
			if err := lab.Equipped(); err != nil {
				return err
			}
			var err error
			if o.Lab.Binary, err = lab.FindBinary(o.Lab.Binary); err != nil {
				return err
			}
			return chaos.Run(cmd.Context(), o)
		},
	}
	f := c.Flags()
	f.Uint64Var(&o.Seed, "seed", uint64(rand.Uint32()), "what decides on everything; a random one by default")
	f.DurationVar(&o.Duration, "duration", 5*time.Minute, "how long; the last step is finished")
	f.IntVar(&o.First, "first", 1, "number of the first step, to come sooner to a later one")
	f.IntVar(&o.Last, "last", 0, "number of the last step; with --lasting, every sixth step ends all faults")
	f.BoolVar(&plan, "plan", false, "print the first 50 steps of the seed and do nothing")
	f.StringVar(&o.Timing, "timing", "", "of the gateways: fast, default, auto, cloud or wan; without it, --healthy draws one")
	f.BoolVar(&o.Healthy, "healthy", false, "no faults, but oddities and routine work, on a site that the seed draws")
	f.BoolVar(&o.Edits, "edits", false, "no faults, but edits of routes under traffic; --last is the number of chapters")
	f.BoolVar(&o.Leaks, "leaks", false, "events of a cluster's life, with default settings and a capture at the partner; --last is their number")
	f.StringSliceVar(&o.Oddities, "oddities", nil, "with --healthy, instead of those that the seed draws: their names, all or none")
	f.BoolVar(&o.SecondRouter, "second-router", false, "with --healthy or --lasting, give the first VIP its own router, and add a VIP on a tenant's network; the site must use ARP")
	f.StringVar(&o.From, "from", "", "with --healthy, the sallyport program of an earlier release, from which the run upgrades first")
	f.BoolVar(&o.Lasting, "lasting", false, "faults that stay, on a site that the seed draws")
	f.BoolVar(&o.Contained, "contained", false, "one lasting fault of one tenant, which must harm nothing else")
	f.BoolVar(&o.Audit, "audit", false, "compare the audit log with a capture at the partner; an even seed has no crash")
	f.BoolVar(&o.Groups, "groups", false, "five gateways in two groups, and faults of labels and groups; also with --lasting or --contained")
	f.BoolVar(&o.Conditions, "conditions", false, "with --lasting, run an API server and judge the routes' conditions; run it in the checkout")
	f.BoolVar(&o.Outages, "outages", false, "with --lasting, give each fault in turn to all gateways at once")
	f.BoolVar(&o.Lab.Routed, "routed", false, "routed VIPs, whose routes move among the gateways at random")
	f.BoolVar(&o.MemoryPressure, "memory-pressure", false, "make all nodes short of memory in about half of the steps; the gateways may lock their program")
	f.IntSliceVar(&o.Lab.Outside, "outside", nil, "with --healthy or --lasting, the gateways that are outside the cluster: some of 1,2,3")
	f.StringVar(&o.Reports, "reports", os.TempDir(), "folder for the report of a violation")
	f.StringVar(&o.Lab.Binary, "binary", "", "the sallyport program (default the one beside this)")
	f.StringVar(&o.Lab.Prefix, "prefix", "spc", "first part of the names of all its namespaces")
	for _, other := range []string{"lasting", "routed", "first", "last"} {
		c.MarkFlagsMutuallyExclusive("healthy", other)
		c.MarkFlagsMutuallyExclusive("contained", other)
	}
	c.MarkFlagsMutuallyExclusive("memory-pressure", "healthy", "lasting", "contained", "edits")
	for _, other := range []string{"healthy", "edits", "routed", "outside", "conditions", "outages"} {
		c.MarkFlagsMutuallyExclusive("groups", other)
	}
	for _, other := range []string{"healthy", "lasting", "contained", "edits", "groups", "routed", "memory-pressure", "timing", "first"} {
		c.MarkFlagsMutuallyExclusive("leaks", other)
	}
	for _, other := range []string{"healthy", "lasting", "contained", "edits", "leaks", "groups"} {
		c.MarkFlagsMutuallyExclusive("audit", other)
	}
	c.MarkFlagsMutuallyExclusive("edits", "routed")
	c.MarkFlagsMutuallyExclusive("edits", "first")
	return c
}
