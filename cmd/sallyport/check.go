package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
	"github.com/sallyport/sallyport/host/source/manifest"
)

// defaultNamesPort is the default TCP port of a VIP at which agents ask its holder for the addresses of FQDN destinations.
const defaultNamesPort = 7966

func checkCommand() *cobra.Command {
	resolve := true
	var gateways gatewayVIPs
	var change previewFlags
	cmd := &cobra.Command{
		Use:   "check [--cluster] FILE|DIR|-...",
		Short: "Validate manifests, or preview what they would change in a cluster",
		Long: `Reads EgressRoutes, Services, Pods, Namespaces, Nodes and the pod templates of workloads from
files, directories or standard input (-). Prints each problem with its file and field, including
overlapping routes and annotations that name no route. Other kinds are skipped, so you can pass
a whole repository. A directory with a Node in one of its own files is read as gateways and agents
read --source dir:, where other kinds are problems.

The exit status is 1 if gateways or agents would reject, ignore or truncate anything. Notes do not
change the exit status. They point out settings that may be intentional, such as a selector that
matches nothing in the manifests. The routes' VIPs are compared with the gateways' only in notes,
unless --vip or --mark-mask is on the command line.

Without --cluster, check uses the network only to resolve the routes' hostnames. --resolve=false
turns that off.

--cluster previews the manifests against the cluster's live objects, and changes nothing. It lists
the pods that gain, lose or change a VIP, or become blocked. The exit status is then 1 for a new
problem, 2 if the answer is incomplete, and 3 if a pod loses or changes a VIP or becomes blocked.`,
		Example: `  sallyport check routes.yaml apps/
  sallyport check --vip 192.0.2.16-192.0.2.23 routes.yaml
  kustomize build . | sallyport check -
  kubectl sallyport check --cluster routes.yaml
  kubectl sallyport check --cluster --delete egressroute/payments`,
		RunE: func(cmd *cobra.Command, args []string) error {
			given := func(name string) bool { return onCommandLine(cmd.Flags(), name) }
			hasPreviewFlags := given("delete") || given("output") || namesCluster(cmd.Flags(), given)
			switch {
			case !change.enabled && hasPreviewFlags:
				return errors.New("--delete, --output and kubectl's flags are for a preview: add --cluster")
			case len(args)+len(change.deletions) == 0:
				return errors.New("there is nothing to check: give a file, a directory, or - for the standard input")
			}
			var resolveName resolveFunc
			if resolve {
				resolveName = resolver(cmd.Context())
			}
			if change.enabled {
				if !given("vip") { // the variable is for this host's gateway
					gateways.vips = nil
				}
				return change.run(cmd, args, gateways.vips, resolveName)
			}
			gatewayConfig, err := gateways.parse()
			// Without --vip or --mark-mask, the gateways' settings come from the defaults or from this host's environment
			// variables. The manifests may be meant for other gateways, so findings that rest on those settings are only notes.
			assumed := !onCommandLine(cmd.Flags(), "vip") && !onCommandLine(cmd.Flags(), "mark-mask")
			if err != nil && !assumed {
				return err
			}
			if err != nil {
				safePrintf(cmd.OutOrStdout(), "note: SALLYPORT_VIP and SALLYPORT_MARK_MASK are ignored: %v\n", err)
				gatewayConfig = manifest.Gateways{}
			}
			gatewayConfig.Guessed = assumed
			gatewayConfig.TunnelPort = tunnel.DefaultConfig().Port
			gatewayConfig.NamesPort = defaultNamesPort
			found, err := gatewayConfig.Check(args, cmd.InOrStdin(), resolveName)
			if err != nil {
				return err
			}
			for _, p := range found.Problems {
				safePrintf(cmd.OutOrStdout(), "%v\n", p)
			}
			printNotes(cmd.OutOrStdout(), found.Notes)
			switch {
			case len(found.Problems) > 0:
				return errAlreadyPrinted
			case found.Objects == 0 && len(found.Notes) == 0: // a note names the files that were not checked
				fmt.Fprintln(cmd.OutOrStdout(), "no problems: the input has no objects that concern routes")
			default:
				fmt.Fprintln(cmd.OutOrStdout(), "no problems")
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&resolve, "resolve", true, "resolve the routes' hostnames with this host's DNS")
	gateways.register(cmd.Flags())
	change.register(cmd.Flags())
	return cmd
}

// resolveFunc returns the addresses of a hostname.
type resolveFunc = func(name string) ([]netip.Addr, error)

// resolver returns a function that looks hostnames up, for resolveTimeout from its first call.
func resolver(ctx context.Context) resolveFunc {
	deadline := sync.OnceValue(func() time.Time { return time.Now().Add(resolveTimeout) })
	return func(name string) ([]netip.Addr, error) {
		ctx, cancel := context.WithDeadline(ctx, deadline())
		defer cancel()
		answer, err := lookup.Resolver{}.Resolve(ctx, name, dnscache.BothFamilies)
		return answer.Addrs, err
	}
}

// resolveTimeout covers all lookups together, so that check does not hang on a machine without DNS.
const resolveTimeout = 3 * time.Second
