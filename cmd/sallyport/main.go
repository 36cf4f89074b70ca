// Sallyport is an egress gateway with a floating VIP for Kubernetes: selected pods
// reach chosen partners from one stable source address.
package main

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func main() { os.Exit(run()) }

// errAlreadyPrinted ends the program with status 1 and no message: the command has printed its findings already.
var errAlreadyPrinted = errors.New("problems were found")

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := rootCommand().ExecuteContext(ctx); err != nil {
		if !errors.Is(err, errAlreadyPrinted) {
			printError(os.Stderr, err)
		}
		return exitStatus(err)
	}
	return 0
}

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "sallyport",
		Short: "Highly available egress gateway that gives selected pods a static egress IP",
		Long: `Sallyport is a highly available egress gateway. It SNATs traffic from selected pods to
selected destinations to a floating virtual IP (VIP), which survives the failure of a gateway.

Every flag can also be set from the environment: --node-name is SALLYPORT_NODE_NAME.`,
		SilenceUsage: true, SilenceErrors: true,
		Version: versionLine(),
	}
	root.SetFlagErrorFunc(explainValue)
	root.SetVersionTemplate("{{.Version}}\n")
	root.PersistentFlags().String("log-level", "info", "minimum log level: debug, info, warn or error")
	root.AddCommand(
		withToken(statusCommand()), dashboardCommand(), handoverCommand(), aloneCommand(), withToken(traceCommand()), withToken(doctorCommand()),
		probeCommand(), reflectCommand(), checkCommand(), auditCommand(), versionCommand(),
	)
	root.AddCommand(linuxCommands()...)
	groupCommands(root)
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		for _, warning := range misspeltVariables(cmd, os.Environ()) {
			cmd.PrintErrln("sallyport:", warning)
		}
		return fromEnvironment(cmd)
	}
	help := root.HelpFunc()
	// The help shows each flag's environment variable.
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		cmd.InheritedFlags() // merges the root's flags into cmd.Flags()
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Name != "help" && f.Name != "version" {
				f.Usage += " [" + envName(f) + "]"
			}
		})
		help(cmd, args)
	})
	return root
}
