package main

import (
	"errors"
	"net/url"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/status"
)

// aloneWarning is the warning that the user confirms with --confirm. The gateway cannot check this itself, because a stopped
// gateway and one that is cut off look the same.
const aloneWarning = `You vouch that the missing gateways are stopped or powered off, and that they will reach this
gateway when they start. If they run while they are cut off from it, a VIP has two holders.`

func aloneCommand() *cobra.Command {
	var confirm bool
	var o controlFlags
	cmd := &cobra.Command{
		Use:   "alone [GATEWAY]",
		Short: "Let the last surviving gateway hold the VIPs without a quorum",
		Long: `Run it as root on the surviving gateway's host, after the quorum was lost. The gateway refuses while
it reaches a quorum or another holder. It stops running alone as soon as a quorum follows it
again, and when it restarts.

` + aloneWarning + `

` + controlClusterHelp + ` If several gateways survive, GATEWAY names a pod or its node.`,
		Example: `  sallyport alone --confirm
  kubectl sallyport alone --confirm`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && !o.inCluster(cmd.Flags()) {
				return errors.New("a gateway can be named only in a cluster: run the command on that gateway's host, without the name")
			}
			var answer status.Alone
			survivor := func(gs survey.Gateways) (survey.Member, error) { return gs.Survivor(strings.Join(args, "")) }
			if err := o.send(cmd, survivor, url.Values{"confirm": {strconv.FormatBool(confirm)}}, &answer); err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			voters := strings.Join(answer.Voters, ", ")
			safePrintf(out, "Gateway %s reaches %d of %d voters: %s.\n"+aloneWarning+"\n", answer.Gateway, len(answer.Voters), answer.Replicas, voters)
			if !answer.Alone {
				return errors.New("nothing was changed: to vouch for that, repeat the command with --confirm")
			}
			safePrintf(out, "%s now runs alone, until a quorum follows it or it restarts.\n", answer.Gateway)
			return nil
		},
	}
	cmd.Flags().BoolVar(&confirm, "confirm", false, "vouch that the missing gateways are down; without it, the command only checks")
	o.register(cmd.Flags(), "surviving gateway")
	return cmd
}
