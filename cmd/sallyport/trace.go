package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"strings"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sallyport/sallyport/cluster/kube"
	"github.com/sallyport/sallyport/inspect/survey"
	"github.com/sallyport/sallyport/inspect/trace"
	"github.com/sallyport/sallyport/inspect/trace/netns"
	"github.com/sallyport/sallyport/names"
)

func traceCommand() *cobra.Command {
	var t traceFlags
	cmd := &cobra.Command{
		Use:   "trace {[NAMESPACE/]POD | ADDRESS | --from CALLER} [DESTINATION:PORT[/udp]]",
		Short: "Trace the path of a pod's packets, and show the first fault and its fix",
		Long: `Checks, step by step, how the pod's node and the gateways handle a packet from the pod to
the destination: the matching route, the nftables sets and rules, the fwmark, policy routing,
the tunnel, the VIP's holder, SNAT, and the path of the reply. It changes nothing. The
destination is an IP address, or a hostname that a route lists.

On a host, it queries the agents and gateways at --http, which must include the pod's node and
the gateways. ssh://HOST queries another host, and needs ssh access without a password.
There, a container's address can take the place of the pod's name.

With --kubeconfig, --context or --namespace, and as kubectl sallyport trace, it queries a
cluster through the API server. That needs RBAC permissions to get the pod, to list Sallyport's
pods and to get and create pods/portforward. Name the pod as NAMESPACE/POD, POD.NAMESPACE or
-n NAMESPACE POD. POD alone is looked up in the namespace default, and then in the context's.

Without a destination, it shows which routes of a cluster select the pod, and why the others
do not. That needs only permissions to get the pod and its namespace, and to list egressroutes.

--probe also opens a real connection from the pod's network namespace, and prints the source
address that the server saw. The server is the destination, if it runs "sallyport reflect", or
the one at --echo-url. On a cluster, the probe runs in an ephemeral container with the agents'
image. That needs permission to patch pods/ephemeralcontainers, and the container stays in the
pod's status. Agents and gateways never enter pods. On a host, run as root and give --netns.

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
			q, host, err := t.question(cmd, args)
			if err == nil {
				r, err = t.run(cmd, q)
			}
			if apierrors.IsForbidden(err) && len(args) == 2 {
				err = errors.Join(err, errors.New("with permissions only in the pod's namespace, leave out the destination to see which routes select the pod"))
			}
			if err != nil {
				return unaskedError{err}
			}
			switch t.output {
			case "json":
				enc := json.NewEncoder(cmd.OutOrStdout())
				enc.SetIndent("", "  ")
				err = enc.Encode(r)
			default:
				if host != "" {
					say(cmd.OutOrStdout(), "%s is %s\n", host, q.Packet.Dst)
				}
				printTrace(advising(cmd.OutOrStdout(), t.asksCluster(cmd)), r)
			}
			switch {
			case err != nil:
				return unaskedError{err}
			case r.First > 0:
				return errSilent
			case !r.Asked:
				return unaskedError{errSilent}
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&t.http, "http", []string{"127.0.0.1:9872", "127.0.0.1:9871"}, "agents and gateways to query; ssh://[USER@]HOST[:PORT] queries those of another host")
	f.StringVarP(&t.output, "output", "o", "text", "text or json")
	f.StringVar(&t.from, "from", "", "trace a callback from this external address to a VIP, instead of a pod's traffic")
	f.BoolVar(&t.probe, "probe", false, "also connect from the pod, and print the source address that the server saw")
	f.StringVar(&t.echoURL, "echo-url", "", "URL of a server that answers with its client's address, for --probe")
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

// resolveHost replaces a host name in the last argument by one of its addresses, and returns the name. It returns "" if
// there is no name to resolve.
func (t *traceFlags) resolveHost(cmd *cobra.Command, args []string) (string, error) {
	name, rest, is := trace.Host(args[len(args)-1])
	if !is {
		return "", nil
	}
	var known []names.Entry
	if t.asksCluster(cmd) {
		client, forwarder, err := t.cluster.connect("trace")
		if err != nil {
			return "", err
		}
		o, err := survey.Take(cmd.Context(), t.cluster.survey, client, forwarder)
		if err != nil {
			return "", err
		}
		known = o.Names
	} else {
		known = survey.NamesAt(cmd.Context(), t.http, t.cluster.survey.Timeout)
	}
	addr, err := survey.AddressOf(known, name)
	if addr.Is6() {
		args[len(args)-1] = "[" + addr.String() + "]" + rest
	} else {
		args[len(args)-1] = addr.String() + rest
	}
	return name, err
}

// asksCluster reports whether trace asks a cluster instead of the programs at --http.
func (t *traceFlags) asksCluster(cmd *cobra.Command) bool {
	return t.cluster.selectsCluster(cmd.Flags()) || isKubectlPlugin() && !cmd.Flags().Changed("http")
}

// question parses the arguments into the packet to trace. host is the destination's hostname, if it has one.
func (t *traceFlags) question(cmd *cobra.Command, args []string) (q trace.Question, host string, err error) {
	if t.from != "" {
		if q.From, err = trace.Caller(t.from); err == nil {
			q.Packet, err = trace.Destination(args[0])
		}
		return q, "", err
	}
	if q, err = t.pod(cmd, args[0]); err != nil || len(args) == 1 {
		return q, "", err
	}
	if host, err = t.resolveHost(cmd, args); err == nil {
		q.Packet, err = trace.Destination(args[1])
	}
	return q, host, err
}

func (t *traceFlags) pod(cmd *cobra.Command, name string) (trace.Question, error) {
	if _, err := netip.ParseAddr(name); err == nil || !t.asksCluster(cmd) {
		return trace.PodName(name, "default")
	}
	client, _, err := t.cluster.connect("trace")
	if err != nil {
		return trace.Question{}, err
	}
	return t.cluster.survey.Locate(cmd.Context(), client, name, client.Namespace())
}

func (t *traceFlags) run(cmd *cobra.Command, q trace.Question) (trace.Report, error) {
	asksCluster := t.asksCluster(cmd)
	switch {
	case t.output != "text" && t.output != "json":
		return trace.Report{}, fmt.Errorf("--output %s: choose text or json", t.output)
	case !q.Packet.Dst.IsValid() && (t.probe || !asksCluster):
		return trace.Report{}, errors.New("give DESTINATION:PORT after the pod: you can leave it out only in a cluster, and without --probe")
	case q.Source().IsValid() && asksCluster:
		return trace.Report{}, fmt.Errorf("pod %s: in a cluster, give POD.NAMESPACE: kubectl get pods -A --field-selector status.podIP=%[1]s finds it", q.Source())
	case q.Source().IsValid() && q.Source().Is4() != q.Packet.Dst.Is4():
		return trace.Report{}, fmt.Errorf("%s cannot send to %s: give two addresses of one family", q.Source(), q.Packet.Dst)
	case t.probe && q.From.IsValid():
		return trace.Report{}, errors.New("--probe connects from a pod, and --from traces an external caller: leave one of them out")
	case t.probe && !asksCluster && t.netns == "":
		return trace.Report{}, errors.New("--probe: give the pod's network namespace on this host with --netns, or query a cluster with --kubeconfig")
	}
	ctx := cmd.Context()
	if !asksCluster {
		var made *trace.Probe
		if t.probe { // first, so that the trace sees the probe's connection
			p, err := t.probeFromNetns(ctx, q)
			if err != nil {
				return trace.Report{}, err
			}
			made = &p
		}
		facts := survey.TraceAt(ctx, t.http, t.cluster.survey.Timeout, q)
		facts.Probe = made
		return trace.Walk(facts), nil
	}
	client, forwarder, err := t.cluster.connect("trace")
	if err != nil {
		return trace.Report{}, err
	}
	if !q.Packet.Dst.IsValid() {
		view, err := client.PodView(ctx, q.Namespace, q.Pod)
		return trace.Routes(q, view), err
	}
	var made *trace.Probe
	if t.probe {
		p, err := t.probeFromPod(ctx, client, q)
		if err != nil {
			return trace.Report{}, err
		}
		made = &p
	}
	facts, err := survey.Trace(ctx, t.cluster.survey, client, forwarder, q)
	facts.Probe = made
	return trace.Walk(facts), err
}

// probeFromNetns runs the probe in a network namespace of this host.
func (t *traceFlags) probeFromNetns(ctx context.Context, q trace.Question) (p trace.Probe, err error) {
	self, err := os.Executable()
	if err != nil {
		return p, fmt.Errorf("--probe: find this executable: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 6*probeTimeout) // the probe ends by itself well before
	defer cancel()
	said, err := netns.Output(exec.CommandContext(ctx, self, t.probeArgs(q)...), t.netns)
	if err != nil && len(said) == 0 {
		return p, fmt.Errorf("--netns: %w", err)
	}
	return p, json.Unmarshal(said, &p)
}

func (t *traceFlags) probeArgs(q trace.Question) []string {
	args := []string{"probe", fmt.Sprintf("%s/%s", netip.AddrPortFrom(q.Packet.Dst, q.Packet.Port), q.Packet.Protocol)}
	if t.echoURL != "" {
		args = append(args, "--echo-url", t.echoURL)
	}
	return args
}

// probeFromPod runs the probe in an ephemeral container of the pod.
func (t *traceFlags) probeFromPod(ctx context.Context, client *kube.Client, q trace.Question) (p trace.Probe, err error) {
	image := t.image
	if image == "" {
		if image, err = survey.Image(ctx, t.cluster.survey, client); err != nil {
			return p, err
		}
	}
	said, err := client.RunBeside(ctx, q.Namespace, q.Pod, image, append(t.probeArgs(q), "--report", kube.ReportFile))
	if err != nil {
		return p, fmt.Errorf("--probe: %w", err)
	}
	if err := json.Unmarshal([]byte(said), &p); err != nil {
		return p, fmt.Errorf("--probe: unexpected output from the container, %.200q: give the installation's own image with --probe-image", said)
	}
	return p, nil
}

func printTrace(w io.Writer, r trace.Report) {
	whose := "Pod " + r.Pod
	if r.From != "" {
		whose = "Call from " + r.From
	}
	if r.Destination != "" {
		whose += " to " + r.Destination
	}
	say(w, "%s\n\n", whose)
	for i, s := range r.Steps {
		verdict := string(s.Verdict)
		if s.Verdict == trace.Wrong {
			verdict = "WRONG"
		}
		say(w, "%3d  %-7s %-16s %-9s %s\n", i+1, verdict, s.Name, cmp.Or(s.Where, "-"), s.Found)
		if s.Verdict != trace.OK {
			for _, line := range [][2]string{{"expected", s.Expected}, {"fix", s.Cure}} {
				if line[1] != "" {
					say(w, "%40s%s: %s\n", "", line[0], line[1])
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
	case r.First > 0:
		s := r.Steps[r.First-1]
		say(w, "The first thing wrong is step %d, %s: %s\nFix: %s\n", r.First, s.Name, s.Found, s.Cure)
	case !r.Asked:
		unasked := r.Unasked()
		say(w, "%s could not be checked, so it is unknown whether the packet gets through: %s.\nNothing is wrong in the others.\n",
			counted(len(unasked), "step"), strings.Join(unasked, ", "))
	case len(notes) > 0:
		fmt.Fprintln(w, "No step is wrong, but read the notes:")
		for _, note := range notes {
			say(w, "  %s\n", note)
		}
	case r.Destination == "":
		fmt.Fprintln(w, "The pod is selected. Its node and the gateways were not checked: that needs a destination.")
	default:
		fmt.Fprintln(w, "Nothing is wrong.")
	}
}
