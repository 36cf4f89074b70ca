package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/summary"
)

func statusCommand() *cobra.Command {
	var addr, output string
	var wait time.Duration
	var live bool
	var remote clusterStatusFlags
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show any problems, each VIP's holder, the routes and the selected pods",
		Long: `Prints the state of the gateway on this host, or of the agent with --http 127.0.0.1:9872.
The exit status is 1 if it does not answer. Without --http, the text also has the problems
of this host's agent.

With --kubeconfig, --context or --namespace, and as kubectl sallyport status (this executable
installed as kubectl-sallyport), it queries all gateways and agents of a cluster through the
API server. That needs RBAC permissions to list pods and egressroutes and to get and create
pods/portforward.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if live && wait == 0 {
				return errors.New("--live needs --wait, such as --wait 1m")
			}
			if remote.selectsCluster(cmd.Flags()) || isKubectlPlugin() && !cmd.Flags().Changed("http") {
				if wait != 0 {
					return errors.New("--wait is for one host's gateway or agent: in a cluster, use kubectl rollout status")
				}
				return remote.run(cmd, output)
			}
			if err := awaitReady(cmd.Context(), addr, wait, live); err != nil {
				return err
			}
			body, s, err := fetchStatus(cmd.Context(), addr)
			if err != nil {
				return err
			}
			switch output {
			case "json":
				_, err := cmd.OutOrStdout().Write(body)
				return err
			case "text":
				// Add the problems of this host's agent, at the agent's default address.
				if !cmd.Flags().Changed("http") && s.Program == "gateway" {
					s = withAgentProblems(cmd.Context(), s, "127.0.0.1:9872")
				}
				return printStatus(cmd.OutOrStdout(), s, time.Now())
			}
			return fmt.Errorf("--output %s: choose text or json", output)
		},
	}
	cmd.Flags().StringVar(&addr, "http", "127.0.0.1:9871", "gateway or agent to query; ssh://[USER@]HOST[:PORT] queries another host's gateway")
	cmd.Flags().StringVarP(&output, "output", "o", "text", "text or json")
	cmd.Flags().DurationVar(&wait, "wait", 0, "first wait up to this long until the gateway or agent is ready, and exit with status 1 if it is not")
	cmd.Flags().BoolVar(&live, "live", false, "with --wait, also wait until it has read the cluster state from its --source")
	remote.register(cmd.Flags())
	return cmd
}

// awaitReady polls /readyz until it succeeds. With live, it also waits until the gateway or agent has read the cluster state
// from its --source. With a timeout of 0 it returns at once.
func awaitReady(ctx context.Context, addr string, timeout time.Duration, live bool) (last error) {
	if timeout == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		_, err := survey.Ask(ctx, addr, "/readyz")
		if err == nil && live {
			err = checkLive(ctx, addr)
		}
		if err == nil {
			return nil
		}
		// Keep the previous error if the timeout has cut this query short, because that error says why the program is not
		// ready.
		if last == nil || ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("--wait %v: not ready: %w", timeout, last)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func fetchStatus(ctx context.Context, addr string) ([]byte, status.Status, error) {
	var s status.Status
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	body, err := survey.Ask(ctx, addr, "/status")
	if err != nil {
		return nil, s, fmt.Errorf("%w (is a gateway running there? an agent listens on 127.0.0.1:9872)", err)
	}
	if err := json.Unmarshal(body, &s); err != nil || s.Program == "" {
		return nil, s, fmt.Errorf("%s did not return a Sallyport response: %.80q", addr, body)
	}
	return body, s, nil
}

func printStatus(w io.Writer, s status.Status, now time.Time) error {
	safePrintf(w, "%s on %s, version %s", s.Program, s.Node, s.Version)
	if s.Netfilter != "" {
		safePrintf(w, ", netfilter %s", s.Netfilter)
	}
	if s.Priority != "" {
		safePrintf(w, ", timing %s, priority %s", s.Timing, s.Priority)
	}
	if s.LockedBytes > 0 {
		safePrintf(w, ", program locked in memory (%d MiB)", s.LockedBytes>>20)
	} else if s.NotLocked != "" {
		safePrintf(w, ", program not locked in memory (%s)", s.NotLocked)
	}
	fmt.Fprintln(w)
	printLease(w, s.Name, s.Lease)
	switch {
	case s.Live: // the cluster state comes from --source, so there is nothing to warn of
	case s.ViewAgeSeconds == nil:
		fmt.Fprintln(w, "No cluster state has been loaded from --source yet, and none was saved: no rules are installed until it loads.")
	default:
		age := time.Duration(*s.ViewAgeSeconds * float64(time.Second)).Round(time.Second)
		safePrintf(w, "--source is unavailable: using the saved cluster state, %v old.\n", age)
	}
	top := statusSummary{
		faults: summary.Problems(s), notes: s.Notes, holders: summary.Holders(s), blocks: summary.Blocks(s),
		okText: fmt.Sprintf("No problems of the %s on %s. Other hosts were not queried: to check them, run sallyport doctor --http ssh://HOST,ssh://HOST", s.Program, s.Node),
	}
	return top.printAbove(w, func(t io.Writer) { printTables(t, s, now) })
}

func printTables(t io.Writer, s status.Status, now time.Time) {
	if s.Program == "gateway" {
		fmt.Fprintln(t, "\nVIP\tHOLDER\tSINCE\tTERM\tVOTERS\tLEASE\tROUTES")
		var notes footnotes
		for _, v := range s.VIPs {
			since, lease := "-", "-"
			if !v.Since.IsZero() {
				since = now.Sub(v.Since).Round(time.Second).String()
			}
			if v.Held {
				lease = fmt.Sprintf("%.0f ms left", v.LeaseSeconds*1000)
			}
			holder := cmp.Or(v.Holder, "nobody")
			routes := usedBy(v.Routes, v.Free)
			safePrintf(t, "%s\t%s\t%s\t%d\t%d of %d\t%s\t%s\n", v.Addr, holder, since, v.Term, len(v.Voters), v.Replicas, lease, routes)
			notes.add(v.Addr.String(), votersNote(v.Voters, v.Replicas), vipNote(v))
		}
		notes.print(t)
		printReplication(t, s.VIPs)
		printCloud(t, s.VIPs)
	}
	fmt.Fprintln(t)
	printLastFailover(t, []status.Status{s}, now)
	printFastPath(t, []status.Status{s})
	printHeader(t, "ROUTE\tVIP\tPODS\tPACKETS\tBYTES\tPARTNER", len(s.Routes))
	for _, r := range s.Routes {
		if s.Program == "agent" { // only gateways count a route's traffic
			safePrintf(t, "%s\t%s\t%d\t-\t-\t-\n", r.Name, r.Addresses(), r.Pods)
		} else {
			partner := cmp.Or(r.Partner, "-")
			safePrintf(t, "%s\t%s\t%d\t%d\t%d\t%s\n", r.Name, r.Addresses(), r.Pods, r.Traffic.Packets, r.Traffic.Bytes, partner)
		}
	}
	printNames(t, s.Names, now)
	printPods(t, s.Pods)
	printTopPods(t, s.TopPods)
	dropped := map[string]uint64{}
	for reason, n := range s.Dropped {
		dropped[reason] = n.Packets
	}
	printDropped(t, dropped)
}

// printHeader begins a table, unless it has no rows.
func printHeader(t io.Writer, columns string, rows int) {
	if rows > 0 {
		fmt.Fprintln(t, "\n"+columns)
	}
}

func printPods(t io.Writer, pods []status.Pod) {
	printHeader(t, "POD\tADDRESS\tNODE\tROUTES", len(pods))
	for _, p := range pods {
		safePrintf(t, "%s/%s\t%s\t%s\t%s\n", p.Namespace, p.Name, p.Address(), p.Node, p.RouteList())
	}
}

func printDropped(t io.Writer, packets map[string]uint64) {
	reasons := slices.DeleteFunc(slices.Sorted(maps.Keys(packets)), func(reason string) bool { return packets[reason] == 0 })
	printHeader(t, "DROPPED\tPACKETS", len(reasons))
	for _, reason := range reasons {
		safePrintf(t, "%s\t%d\n", reason, packets[reason])
	}
}

// usedBy formats the routes that use a VIP: their names if those are short, and otherwise their number. free means that the
// gateway knows that no route uses the VIP.
func usedBy(routes []string, free bool) string {
	if free {
		return "(free)"
	}
	if names := strings.Join(routes, ", "); len(names) <= 24 {
		return cmp.Or(names, "-")
	}
	return pluralize(len(routes), "route")
}

// votersNote lists the voters (the gateways that count towards the quorum) that are reachable, unless all or none are.
func votersNote(heard []string, replicas int) string {
	if len(heard) >= replicas || len(heard) == 0 {
		return ""
	}
	return "the only voters heard are " + strings.Join(heard, ", ")
}

// vipNote returns the nodes that may hold the VIP, if it is restricted to some. It adds why the VIP is not held or does not
// work, as far as the queried gateway can tell.
func vipNote(v status.VIP) string {
	var why []string
	if v.Nodes != nil {
		why = append(why, v.Nodes.String())
	}
	// It is no fault that this gateway's node is not among the VIP's nodes, so that reason is left out.
	if v.WhyIneligible != "" && !v.ExcludedByNode {
		why = append(why, v.WhyIneligible)
	}
	if len(v.Impaired) > 0 {
		why = append(why, "this gateway is impaired ("+strings.Join(v.Impaired, ", ")+")")
	}
	if quorum := v.Quorum(); v.Holder == "" && len(v.Voters) < quorum {
		why = append(why, fmt.Sprintf("no quorum: %d of the %d gateways must reach each other: start the others, or check --join and the network between them", quorum, v.Replicas))
	}
	return strings.Join(why, "; ")
}
