package main

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cluster/manifest"
	"github.com/sallyport/sallyport/names/lookup"
)

func checkCommand() *cobra.Command {
	resolve := true
	cmd := &cobra.Command{
		Use:   "check FILE|DIR|-...",
		Short: "Validate manifests offline",
		Long: `Reads EgressRoutes, Pods, Namespaces, Nodes and the pod templates of workloads from files,
folders and, for -, the standard input, and prints each problem with its file and field,
among them routes that overlap and annotations that name no route. All else is passed over,
so that it can be given a whole repository. Exit status 1 when there is any problem.
A note is of what may be meant: a selector that selects nothing of the manifests, a destination
that is shut since its route has no VIP of that address family, on a dual-stack cluster a route
that leaves the other family alone, or which addresses a route's host has. Only for these is anybody asked.`,
		Example: `  sallyport check routes.yaml apps/
  kustomize build . | sallyport check -`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var ask func(string) ([]netip.Addr, error)
			if resolve {
				ctx, cancel := context.WithTimeout(cmd.Context(), resolveTimeout)
				defer cancel()
				ask = func(name string) ([]netip.Addr, error) {
					addrs, _, err := lookup.Resolver{}.Addresses(ctx, name)
					return addrs, err
				}
			}
			found, err := manifest.Check(args, cmd.InOrStdin(), ask)
			if err != nil {
				return err
			}
			for _, p := range found.Problems {
				say(cmd.OutOrStdout(), "%v\n", p)
			}
			printNotes(cmd.OutOrStdout(), found.Notes)
			switch {
			case len(found.Problems) > 0:
				return errSilent
			case found.Objects == 0:
				fmt.Fprintln(cmd.OutOrStdout(), "no problems: there is nothing that routes have to do with")
			default:
				fmt.Fprintln(cmd.OutOrStdout(), "no problems")
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&resolve, "resolve", true, "ask this host's DNS which addresses the hosts of routes have")
	return cmd
}

// resolveTimeout covers all lookups together, so that check does not hang on a machine without DNS.
const resolveTimeout = 3 * time.Second
