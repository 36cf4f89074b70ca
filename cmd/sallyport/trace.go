package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/trace"
)

func traceCommand() *cobra.Command {
	var t traceFlags
	cmd := &cobra.Command{
		Use:   "trace {[NAMESPACE/]POD | ADDRESS | --from CALLER} [DESTINATION:PORT[/udp]]",
		Short: "Trace the path of a pod's packets, and show the first fault and its fix",
		Long: `Checks, step by step, how the pod's node and the gateways handle a packet from the pod to
the destination: the matching route, the nftables sets and rules, the fwmark, policy routing,
the tunnel, the VIP's holder, SNAT, and the path of the reply. It changes nothing. The
destination is an IP address, or a hostname that a route lists. Of a hostname's addresses, it
traces one to which the pod has connections.

On a host, it queries the agents and gateways at --http, which must include the pod's node and
the gateways. ssh://HOST queries another host, and needs ssh access without a password.
There, a container's address can take the place of the pod's name.

With --kubeconfig, --context or --namespace, and as kubectl sallyport trace, it queries a
cluster through the API server. That needs RBAC permissions to get the pod, to list Sallyport's
pods and to get and create pods/portforward. Name the pod as NAMESPACE/POD, POD.NAMESPACE or
-n NAMESPACE POD. POD alone is looked up in the context's namespace.

Without a destination, it shows which routes of a cluster select the pod, and why the others
do not. That needs only permissions to get the pod and its namespace, and to list egressroutes.

--probe also connects from the pod to the destination. The pod resolves a hostname, and the
steps follow the address that it dialled. A destination that runs "sallyport reflect" reports
the source address. For any other, give --echo-url with a service that has the same VIP.
On a cluster, each connection is made by an ephemeral container with the agents' image. That
needs permission to patch pods/ephemeralcontainers, and the container stays in the pod's
status. Agents and gateways never enter pods. On a host, run as root and give --netns.

--from traces a callback, an inbound connection to a VIP, and queries only the gateways.

The exit status is 0 if all steps pass, 1 if a step is wrong, and 2 if a step could not be checked.`,
		Example: `  kubectl sallyport trace -n shop bank-0
  kubectl sallyport trace shop/bank-0 203.0.113.9:443 --probe
  sallyport trace bank-0.shop 203.0.113.9:443 --http ssh://n1,ssh://n2,ssh://n3
  kubectl sallyport trace bank-0.shop api.partner.example:443
  kubectl sallyport trace --from 198.51.100.7 192.0.2.10:443`,
		Args: func(cmd *cobra.Command, args []string) error {
			if t.from != "" {
				return cobra.ExactArgs(1)(cmd, args)
			}
			return cobra.RangeArgs(1, 2)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var r trace.Report
			q, err := t.question(cmd, args)
			if err == nil {
				r, err = t.run(cmd, q)
			}
			if apierrors.IsForbidden(err) && len(args) == 2 {
				err = errors.Join(err, errors.New("with permissions only in the pod's namespace, leave out the destination to see which routes select the pod"))
			}
			if err != nil {
				return incompleteError{err}
			}
			switch t.output {
			case "json":
				err = printJSON(cmd.OutOrStdout(), r)
			default:
				printTrace(reportWriter(cmd.OutOrStdout(), t.asksCluster(cmd)), r)
			}
			switch {
			case err != nil:
				return incompleteError{err}
			case r.FirstWrong > 0:
				return errAlreadyPrinted
			case !r.Complete:
				return incompleteError{errAlreadyPrinted}
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&t.http, "http", []string{"127.0.0.1:9872", "127.0.0.1:9871"}, "agents and gateways to query; ssh://[USER@]HOST[:PORT] queries those of another host")
	f.StringVarP(&t.output, "output", "o", "text", "text or json")
	f.StringVar(&t.from, "from", "", "trace a callback from this external address to a VIP, instead of a pod's traffic")
	f.BoolVar(&t.probe, "probe", false, "also connect from the pod to the destination, and print the source address that the server saw")
	f.StringVar(&t.echoURL, "echo-url", "", "with --probe, also ask this URL for the source address that it sees; counts only if a route gives it the same VIP")
	f.StringVar(&t.netns, "netns", "", "name or path of the pod's network namespace on this host, for --probe without Kubernetes")
	f.StringVar(&t.image, "probe-image", "", "image of the ephemeral container for --probe; default: the agents' image")
	t.cluster.register(f)
	return cmd
}

// traceFlags are the flags of trace.
type traceFlags struct {
	cluster clusterAccess
	http    []string
	output  string
	from    string

	probe                 bool
	echoURL, netns, image string
}

// asksCluster reports whether trace asks a cluster instead of the programs at --http.
func (t *traceFlags) asksCluster(cmd *cobra.Command) bool {
	return t.cluster.selectsCluster(cmd.Flags()) || isKubectlPlugin() && !cmd.Flags().Changed("http")
}

// question parses the arguments into the packet to trace. With a hostname, the packet has no address yet.
func (t *traceFlags) question(cmd *cobra.Command, args []string) (q trace.Question, err error) {
	if t.from != "" {
		if q.From, err = trace.Caller(t.from); err == nil {
			q.Packet, err = trace.Destination(args[0])
		}
		return q, err
	}
	if q, err = t.pod(cmd, args[0]); err != nil || len(args) == 1 {
		return q, err
	}
	if name, rest, is := trace.Host(args[1]); is {
		// Parse the port and the protocol behind a placeholder address.
		if packet, err := trace.Destination("0.0.0.0" + rest); err == nil {
			q.Host = name
			q.Packet = cluster.Packet{Protocol: packet.Protocol, Port: packet.Port}
			return q, nil
		}
	}
	q.Packet, err = trace.Destination(args[1])
	return q, err
}

// pod parses the pod's name or address. In a cluster, the API server helps to resolve a name.
func (t *traceFlags) pod(cmd *cobra.Command, name string) (trace.Question, error) {
	if _, err := netip.ParseAddr(name); err == nil || !t.asksCluster(cmd) {
		return trace.PodName(name, "default")
	}
	client, _, err := t.cluster.connect("trace")
	if err != nil {
		return trace.Question{}, err
	}
	return t.cluster.survey.ResolvePodName(cmd.Context(), client, name, client.Namespace())
}

// run checks the combination of flags, collects the facts about the packet, and evaluates them step by step.
func (t *traceFlags) run(cmd *cobra.Command, q trace.Question) (trace.Report, error) {
	asksCluster := t.asksCluster(cmd)
	switch {
	case t.output != "text" && t.output != "json":
		return trace.Report{}, fmt.Errorf("--output %s: choose text or json", t.output)
	case q.Packet.Port == 0 && (t.probe || !asksCluster):
		return trace.Report{}, errors.New("give DESTINATION:PORT after the pod: you can leave it out only in a cluster, and without --probe")
	case q.Source().IsValid() && asksCluster: // the pod was given by its address
		return trace.Report{}, fmt.Errorf("pod %s: in a cluster, give POD.NAMESPACE: kubectl get pods -A --field-selector status.podIP=%[1]s finds it", q.Source())
	case t.probe && q.From.IsValid():
		return trace.Report{}, errors.New("--probe connects from a pod, and --from traces an external caller: leave one of them out")
	case t.probe && !asksCluster && t.netns == "":
		return trace.Report{}, errors.New("--probe: give the pod's network namespace on this host with --netns, or query a cluster with --kubeconfig")
	}
	if t.echoURL != "" && !t.probe {
		safePrintf(cmd.ErrOrStderr(), "--echo-url is not called without --probe\n")
	}
	ctx := cmd.Context()
	sources := t.onHosts(ctx)
	if asksCluster {
		client, forwarder, err := t.cluster.connect("trace")
		if err != nil {
			return trace.Report{}, err
		}
		if q.Packet.Port == 0 { // no destination was given, so only show which routes select the pod
			view, err := client.PodView(ctx, q.Namespace, q.Pod)
			return trace.Routes(q, view), err
		}
		sources = t.inCluster(ctx, client, forwarder, q)
	}
	facts, err := sources.collect(q, t.probe, t.echoURL)
	if err != nil {
		return trace.Report{}, err
	}
	return trace.Walk(facts), nil
}

func printTrace(w io.Writer, r trace.Report) {
	if r.Host != "" {
		safePrintf(w, "%s is %s\n", r.Host, r.Address)
	}
	whose := "Pod " + r.Pod
	if r.From != "" {
		whose = "Call from " + r.From
	}
	if r.Destination != "" {
		whose += " to " + r.Destination
	}
	safePrintf(w, "%s\n\n", whose)
	for i, s := range r.Steps {
		verdict := string(s.Verdict)
		if s.Verdict == trace.Wrong {
			verdict = "WRONG"
		}
		safePrintf(w, "%3d  %-7s %-16s %-9s %s\n", i+1, verdict, s.Name, cmp.Or(s.Where, "-"), s.Found)
		if s.Verdict != trace.OK {
			for _, line := range [][2]string{{"expected", s.Expected}, {"fix", s.Cure}} {
				if line[1] != "" {
					safePrintf(w, "%40s%s: %s\n", "", line[0], line[1])
				}
			}
		}
	}
	fmt.Fprintln(w)
	var notes []string
	for i, s := range r.Steps {
		if s.Verdict == trace.Note && s.Cure != "" {
			notes = append(notes, fmt.Sprintf("step %d, %s: %s: %s", i+1, s.Name, s.Found, s.Cure))
		}
	}
	switch {
	case r.FirstWrong > 0:
		s := r.Steps[r.FirstWrong-1] // FirstWrong counts from 1
		safePrintf(w, "The first thing wrong is step %d, %s: %s\nFix: %s\n", r.FirstWrong, s.Name, s.Found, s.Cure)
	case !r.Complete:
		unasked := r.Unchecked()
		safePrintf(w, "%s could not be checked, so it is unknown whether the packet gets through: %s.\nNothing is wrong in the others.\n",
			pluralize(len(unasked), "step"), strings.Join(unasked, ", "))
	case len(notes) > 0:
		fmt.Fprintln(w, "No step is wrong, but read the notes:")
		for _, note := range notes {
			safePrintf(w, "  %s\n", note)
		}
		if r.WhyUnproven != "" {
			safePrintf(w, "No working connection was seen: %s.\n", r.WhyUnproven)
		}
	case r.Destination == "":
		fmt.Fprintln(w, "The pod is selected. Its node and the gateways were not checked: that needs a destination.")
	case r.WhyUnproven != "":
		safePrintf(w, "No step is wrong, but no working connection was seen: %s.\n", r.WhyUnproven)
	default:
		fmt.Fprintln(w, "Nothing is wrong.")
	}
}
