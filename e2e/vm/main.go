package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/e2e/debian"
)

// Exit statuses of vm itself. Any other status is the command's.
const (
	statusNotServed = 124
	statusFailed    = 125
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT)
	var without, nics []string
	status := 0
	c := &cobra.Command{
		Use:   "vm [--without OPTION,...] [--nics MODEL,...] SERIES [COMMAND...]",
		Short: "Run a command as root on Debian's Linux 5.10, 6.1 or 6.12",
		Long: `Runs the command in the current directory and environment, and exits with its status. Without a command, vm
only downloads the kernel. It exits with 124 if Debian does not serve the kernel, and with 125 on other errors.

The machine reaches no network. It sees the host's files, and what it writes stays in its memory. Modules are
loaded on demand, as on a host that has just booted. Kernels are kept in ~/.cache/sallyport/kernels.`,
		Args: cobra.MinimumNArgs(1), SilenceUsage: true,
		RunE: func(_ *cobra.Command, args []string) error {
			k, err := findKernel(ctx, args[0])
			if err != nil || len(args) == 1 {
				return err
			}
			status, err = machine{kernel: k, without: without, nics: nics, command: args[1:]}.run(ctx)
			return err
		},
	}
	c.Flags().SetInterspersed(false)
	c.Flags().StringSliceVar(&without, "without", nil, "build options that the kernel is to lack, such as NFT_CT or NF_TABLES_ARP")
	c.Flags().StringSliceVar(&nics, "nics", nil, "NICs to emulate, each cabled to another interface of the machine: virtio-net, vmxnet3 or e1000e")
	switch err := c.Execute(); {
	case errors.Is(err, debian.ErrNotServed):
		status = statusNotServed
	case err != nil:
		status = statusFailed
	}
	stop()
	os.Exit(status)
}

func note(format string, args ...any) { fmt.Fprintf(os.Stderr, "vm: "+format+"\n", args...) }
