package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/summary"
)

// clusterAccess holds the flags for reaching a cluster's gateways and agents from outside.
type clusterAccess struct {
	kubectl kubectlFlags
	survey  survey.Config
}

// clusterStatusFlags holds the flags that status takes for a cluster.
type clusterStatusFlags struct {
	clusterAccess
	pods bool
}

func (c *clusterStatusFlags) register(f *pflag.FlagSet) {
	c.clusterAccess.register(f)
	f.IntVar(&c.survey.AtOnce, "at-once", 16, "number of pods to query in parallel")
	f.BoolVar(&c.pods, "pods", false, "also list the cluster's steered pods")
}

func (c *clusterAccess) register(f *pflag.FlagSet) {
	c.kubectl.register(f)
	f.StringVarP(&c.survey.Namespace, "namespace", "n", "", "namespace of the Helm release; default: the one recorded on the CRD")
	f.StringVar(&c.survey.Selector, "selector", "app.kubernetes.io/name=sallyport", "label selector of Sallyport's pods")
	f.DurationVar(&c.survey.Timeout, "timeout", 5*time.Second, "timeout for each pod's answer")
}

// isKubectlPlugin reports whether kubectl runs this program as `kubectl sallyport`.
func isKubectlPlugin() bool {
	return strings.TrimSuffix(strings.ToLower(filepath.Base(os.Args[0])), ".exe") == "kubectl-sallyport"
}

// selectsCluster reports whether a flag was given that selects a cluster.
func (c *clusterAccess) selectsCluster(f *pflag.FlagSet) bool {
	return namesCluster(f, f.Changed)
}

// connect returns a client for the API server, and a forwarder that reaches pods through it.
func (c *clusterAccess) connect(command string) (*kube.Client, *kube.Forwarder, error) {
	client, err := c.kubectl.client(command)
	if err != nil {
		return nil, nil, err
	}
	forwarder, err := kube.NewForwarder(client.Config())
	return client, forwarder, err
}

// run is "sallyport status" for a cluster: it queries all gateways and agents, and prints their combined status.
func (c *clusterStatusFlags) run(cmd *cobra.Command, output string) error {
	client, forwarder, err := c.connect("status")
	if err != nil {
		return err
	}
	o, err := survey.FetchOverview(cmd.Context(), c.survey, client, forwarder)
	if err != nil {
		return err
	}
	switch output {
	case "json":
		return printJSON(cmd.OutOrStdout(), o)
	case "text":
		return printOverview(cmd.OutOrStdout(), o, c.pods, time.Now())
	}
	return fmt.Errorf("--output %s: choose text or json", output)
}

// printOverview prints how many gateways and agents are ready, a summary of the problems and holders, and then the tables. pods
// adds the table of pods.
func printOverview(w io.Writer, o survey.Overview, pods bool, now time.Time) error {
	printReady(w, "gateways", o.Gateways, o.ExpectedGateways)
	printReady(w, "agents", o.Agents, o.ExpectedAgents)
	top := statusSummary{
		faults: clusterProblems(o), notes: o.Notes, okText: "No problems.", holders: map[netip.Addr]string{}, ofCluster: true,
	}
	for _, v := range o.VIPs {
		top.holders[v.VIP] = v.Holder
		top.blocks = summary.AppendBlock(top.blocks, v.Block, v.VIP, v.Holder, v.BlockUsed)
	}
	return top.printAbove(w, func(t io.Writer) { printClusterTables(t, o, pods, now) })
}

func printClusterTables(t io.Writer, o survey.Overview, pods bool, now time.Time) {
	printHeader(t, "VIP\tHOLDER\tNODE\tSINCE\tTERM\tVOTERS\tROUTES", len(o.VIPs))
	var vipNotes, routeNotes footnotes
	for _, v := range o.VIPs {
		since := "-"
		if !v.Since.IsZero() {
			since = now.Sub(v.Since).Round(time.Second).String()
		}
		safePrintf(t, "%s\t%s\t%s\t%s\t%d\t%d of %d\t%s\n", v.VIP, cmp.Or(v.Holder, "nobody"), cmp.Or(v.Node, "-"), since, v.Term,
			len(v.Voters), v.Replicas, usedBy(v.Routes, v.Free))
		// v.Nodes says on which nodes the VIP may be held, whereas v.Node is the holder's node.
		vipNotes.add(v.VIP.String(), votersNote(v.Voters, v.Replicas), v.Nodes.String(), v.Note)
	}
	vipNotes.print(t)
	gatewayOn := map[string]string{} // the gateway pod on each node: a route's Holder is a node's name
	for _, g := range o.Gateways {
		if g.Node != "" {
			gatewayOn[g.Node] = g.Pod
		}
	}
	printHeader(t, "ROUTE\tVIP\tHOLDER\tPODS\tREADY\tPARTNER", len(o.Routes))
	for _, r := range o.Routes {
		holder := cmp.Or(gatewayOn[r.Holder], "-")
		safePrintf(t, "%s\t%s\t%s\t%d\t%s\t%s\n", r.Name, r.VIP, holder, r.Pods, r.Ready, cmp.Or(r.Partner, "-"))
		routeNotes.add(r.Name, r.Message)
	}
	routeNotes.print(t)
	printNames(t, o.Names, now)
	if pods {
		printPods(t, o.Pods)
	}
	printTopPods(t, topPodsOf(o.Gateways))
	printDropped(t, o.Dropped)
	var answered []status.Status
	for _, m := range slices.Concat(o.Gateways, o.Agents) {
		if m.Status != nil {
			answered = append(answered, *m.Status)
		}
	}
	if len(answered) == 0 {
		return
	}
	fmt.Fprintln(t)
	printLastFailover(t, answered, now)
	printFastPath(t, answered)
	for _, g := range o.Gateways {
		if g.Status != nil {
			printLease(t, g.Pod, g.Status.Lease)
		}
	}
	printMemoryLocks(t, o.Gateways)
}

// printMemoryLocks prints one line for the gateways whose executable is locked in memory, and one for each reason why it is not.
func printMemoryLocks(w io.Writer, gateways []survey.Member) {
	byState := map[string][]string{}
	for _, g := range gateways {
		if g.Status == nil || g.Status.LockedBytes == 0 && g.Status.NotLocked == "" {
			continue
		}
		state := "locked in memory"
		if g.Status.NotLocked != "" {
			state = "not locked in memory (" + g.Status.NotLocked + ")"
		}
		byState[state] = append(byState[state], g.Pod)
	}
	for _, state := range slices.Sorted(maps.Keys(byState)) {
		safePrintf(w, "Program %s: %s\n", state, strings.Join(byState[state], ", "))
	}
}

func printReady(w io.Writer, what string, members []survey.Member, expected int) {
	ready := 0
	for _, m := range members {
		if m.Ready {
			ready++
		}
	}
	safePrintf(w, "%d of %d %s ready\n", ready, max(len(members), expected), what)
}
