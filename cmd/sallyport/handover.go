package main

import (
	"fmt"
	"net/netip"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/status"
)

func handoverCommand() *cobra.Command {
	var vip, to string
	var control controlFlags
	cmd := &cobra.Command{
		Use:   "handover [ADDRESS]",
		Short: "Move a VIP to another gateway without losing packets or connections",
		Long: `Run it as root on the VIP's holder, which "sallyport status" shows. It waits until another
gateway has all conntrack entries, and hands the VIP over. It prints the new holder and how long
packets were queued. If the VIP does not move, it prints the cause and exits with status 1.

` + controlClusterHelp,
		Example: `  sallyport handover 192.0.2.10 --to n2
  kubectl sallyport handover 192.0.2.10`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			argName := "--vip"
			if len(args) > 0 {
				if onCommandLine(cmd.Flags(), "vip") {
					return fmt.Errorf("%q and --vip %q: give the address once", args[0], vip)
				}
				argName = "address"
				vip = args[0]
			}
			addr, err := netip.ParseAddr(vip)
			if err != nil {
				return fmt.Errorf("%s %q: give the address to hand over, such as 192.0.2.10", argName, vip)
			}
			var result status.Handover
			// holder picks the gateway that gets the request.
			holder := func(gs survey.Gateways) (survey.Member, error) { return gs.Holder(addr) }
			if err := control.send(cmd, holder, url.Values{"vip": {addr.String()}, "to": {to}}, &result); err != nil {
				return err
			}
			safePrintf(cmd.OutOrStdout(), "%s: from %s to %s, packets waited %.1f ms\n",
				result.VIP, result.From, result.To, result.Milliseconds)
			if result.Uneven {
				safePrintf(cmd.OutOrStdout(), "%s now holds more than its share, or a VIP that prefers another node, so spreading will move a VIP away from it. "+
					"To keep VIPs in place, run the gateways with --spread=false.\n", result.To)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&vip, "vip", "", "VIP to hand over, in place of ADDRESS")
	cmd.Flags().StringVar(&to, "to", "", "name of the new holder, or of its node; default: any eligible gateway")
	control.register(cmd.Flags(), "current holder")
	return cmd
}
