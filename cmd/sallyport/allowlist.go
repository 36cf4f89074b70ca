//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/cluster/allowlist/syncer"
	"github.com/sallyport/sallyport/host/source/kube"
)

// listFlags are the flags that "sallyport allowlist" and "allowlist sync" share. An allowlist has the addresses that an
// external firewall must allow: the routes' VIPs, or the nodes' addresses. The flags say where to fetch it, and how to
// filter it.
type listFlags struct {
	urls                []string
	caFile              string
	routes              []string
	nodes               bool
	kubeconfig, context string
	addressTypes        []string
	within              []string
}

func (l *listFlags) register(f *pflag.FlagSet) {
	f.StringSliceVar(&l.urls, "url", []string{"http://127.0.0.1:9871"}, "gateway URLs, tried in turn until one answers, such as http://192.0.2.1:9873,http://192.0.2.2:9873")
	f.StringVar(&l.caFile, "ca-file", "", "file with the CA certificate for https; default: the host's trust store")
	f.StringSliceVar(&l.routes, "route", nil, "list only the VIPs of these routes; default: all")
	f.BoolVar(&l.nodes, "nodes", false, "list the addresses of the cluster's nodes, from the API server, instead of VIPs")
	f.StringVar(&l.kubeconfig, "kubeconfig", "", "with --nodes: kubeconfig file; default: the same as kubectl's")
	f.StringVar(&l.context, "context", "", "with --nodes: kubeconfig context; default: the current context")
	f.StringSliceVar(&l.addressTypes, "node-address", []string{"InternalIP"}, "with --nodes: address types to list: InternalIP, ExternalIP or both")
	f.StringSliceVar(&l.within, "within", nil, "accept only addresses in these CIDRs, which sync requires for plain HTTP to another host; default: any")
}

// A listSource can be followed for changes, or asked once.
type listSource interface {
	syncer.Source
	Fetch(ctx context.Context) (allowlist.List, error)
}

// resolve validates the flags. It returns the source of the list, and the CIDRs of --within. program is the command's name, for
// the User-Agent of requests to the API server.
func (l *listFlags) resolve(f *pflag.FlagSet, program string, log *slog.Logger) (listSource, []netip.Prefix, error) {
	var wrong []string
	// The flags for gateways do not apply with --nodes, and those for the API server do not apply without it.
	inapplicable := map[bool][]string{true: {"url", "ca-file", "route"}, false: {"kubeconfig", "context", "node-address"}}[l.nodes]
	for _, name := range inapplicable {
		if f.Changed(name) {
			wrong = append(wrong, "--"+name)
		}
	}
	var errs []error
	if len(wrong) > 0 && l.nodes {
		errs = append(errs, fmt.Errorf("%s: not with --nodes, which reads from the API server: remove one of the two",
			strings.Join(wrong, ", ")))
	} else if len(wrong) > 0 {
		errs = append(errs, fmt.Errorf("%s: only with --nodes", strings.Join(wrong, ", ")))
	}
	// An unset variable in a systemd unit or a script would otherwise turn a filter into "everything".
	for name, values := range map[string][]string{"route": l.routes, "within": l.within} {
		if f.Changed(name) && len(values) == 0 {
			errs = append(errs, fmt.Errorf("--%s is empty, which would match everything: give a value, or leave it out", name))
		}
	}
	within, err := parsePrefixes("--within", l.within)
	errs = append(errs, err)
	if !l.nodes {
		gateways, err := syncer.NewGateways(l.urls, l.caFile, log)
		return gateways, within, errors.Join(append(errs, err)...)
	}
	client, err := kube.ConnectLikeKubectl(l.kubeconfig, l.context, "sallyport-"+program+"/"+version(), log)
	if err != nil {
		return nil, nil, errors.Join(append(errs, err)...)
	}
	nodes, err := kube.NewNodes(client, l.addressTypes, log)
	return nodes, within, errors.Join(append(errs, err)...)
}

func allowlistCommand() *cobra.Command {
	var l listFlags
	var output, set string
	cmd := &cobra.Command{
		Use:   "allowlist",
		Short: "Print the egress IPs that an external firewall must allow",
		Long: `Gets the VIPs of all routes from a gateway, or with --nodes the nodes' addresses from
the API server. Prints them as text, JSON, input for "nft -f" or "ipset restore", or a
Salt pillar.

The exit status is 1 if there is no answer, or if the list is unexpectedly empty.`,
		Example: `  sallyport allowlist --url http://192.0.2.1:9873,http://192.0.2.2:9873
  sallyport allowlist --nodes --kubeconfig nodes.kubeconfig -o nft --set inet/filter/cluster`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := logger(cmd)
			if err != nil {
				return err
			}
			if !slices.Contains(allowlist.Formats, output) {
				return fmt.Errorf("--output %s: choose one of %s", output, strings.Join(allowlist.Formats, ", "))
			}
			var sets allowlist.Sets
			switch {
			case set == "":
			case output == allowlist.NFT:
				sets, err = allowlist.ParseNFT(set)
			case output == allowlist.IPSet:
				sets, err = allowlist.ParseIPSet(set)
			default:
				err = errors.New("only with --output nft or ipset")
			}
			if err != nil {
				return fmt.Errorf("--set %s: %w", set, err)
			}
			source, within, err := l.resolve(cmd.Flags(), "allowlist", log)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), 30*time.Second)
			defer cancel()
			list, err := source.Fetch(ctx)
			if err != nil {
				return err
			}
			if list, err = list.Only(l.routes); err != nil {
				return err
			}
			list, outsideErr := list.Within(within)
			if outsideErr != nil {
				log.Warn("ignoring addresses outside --within", "error", outsideErr)
			}
			text, err := allowlist.Print(list, output, sets)
			if err != nil {
				return err
			}
			_, err = cmd.OutOrStdout().Write(text)
			return err
		},
	}
	l.register(cmd.Flags())
	cmd.Flags().StringVarP(&output, "output", "o", allowlist.Text, strings.Join(allowlist.Formats, ", "))
	cmd.Flags().StringVar(&set, "set", "", "name of the sets, to which 4 and 6 are appended: FAMILY/TABLE/NAME with -o nft, NAME with -o ipset; default: inet/allowlist/sallyport, sallyport")
	cmd.AddCommand(allowlistSyncCommand())
	return cmd
}
