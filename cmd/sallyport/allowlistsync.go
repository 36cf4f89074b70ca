//go:build linux

package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/cluster/allowlist/syncer"
)

func allowlistSyncCommand() *cobra.Command {
	var l listFlags
	var nft, ipset, stateDir string
	var adopt bool
	cmd := &cobra.Command{
		Use:   "sync",
		Short: "Keep nftables sets or ipsets on this host in sync with the allowlist",
		Long: `Runs on a firewall host outside the cluster. It watches the allowlist on a gateway, or
with --nodes on the API server, and applies each change atomically to the sets NAME4 and
NAME6. The last accepted list is saved on disk, so the sets keep their contents while the
cluster is unreachable, also across a restart. Stopping the command does not change them.

Needs root or NET_ADMIN. It creates missing sets. It changes a set that it did not create
only with --adopt.`,
		Example: `  sallyport allowlist sync --url http://192.0.2.1:9873,http://192.0.2.2:9873 --nft inet/filter/partners --within 192.0.2.0/24
  sallyport allowlist sync --nodes --kubeconfig nodes.kubeconfig --ipset cluster`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := daemonLogger(cmd)
			if err != nil {
				return err
			}
			source, within, err := l.resolve(cmd.Flags(), "allowlist", log)
			errs := []error{err}
			if gateways, is := source.(*syncer.Gateways); is && len(l.within) == 0 && gateways.ForgeableURL() != "" {
				errs = append(errs, fmt.Errorf("--url %s: a forged answer over plain HTTP could open the firewall to any address: "+
					"give --within with the VIPs' CIDRs, or use https", gateways.ForgeableURL()))
			}
			var sets allowlist.Sets
			switch {
			case (nft == "") == (ipset == ""): // both or neither
				err = errors.New("give one of --nft FAMILY/TABLE/NAME and --ipset NAME")
			case nft != "":
				if sets, err = allowlist.ParseNFT(nft); err != nil {
					err = fmt.Errorf("--nft %w", err)
				}
			default:
				if sets, err = allowlist.ParseIPSet(ipset); err != nil {
					err = fmt.Errorf("--ipset %w", err)
				}
			}
			if err := errors.Join(append(errs, err)...); err != nil {
				return err
			}
			firewall, err := syncer.NewSets(sets, adopt)
			if err != nil {
				return err
			}
			kind := allowlist.Routes
			if l.nodes {
				kind = allowlist.Nodes
			}
			file := "allowlist-" + strings.ReplaceAll(sets.String(), " ", "-")
			return syncer.New(syncer.Config{
				Kind: kind, File: filepath.Join(stateDir, file), Names: l.routes, Within: within,
			}, source, firewall, log).Run(cmd.Context())
		},
	}
	f := cmd.Flags()
	l.register(f)
	f.StringVar(&nft, "nft", "", "nftables sets, FAMILY/TABLE/NAME, such as inet/filter/partners for partners4 and partners6")
	f.StringVar(&ipset, "ipset", "", "ipsets, NAME, such as partners for partners4 and partners6")
	f.BoolVar(&adopt, "adopt", false, "take over sets that Sallyport did not create, and replace their contents")
	f.StringVar(&stateDir, "state-dir", "/var/lib/sallyport", "directory for the last accepted list")
	return cmd
}
