//go:build !linux

package main

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/host/doctor"
)

type preflightFlags struct{}

func (*preflightFlags) register(*pflag.FlagSet) {}

func (*preflightFlags) run(*cobra.Command, []string) (doctor.Report, error) {
	return doctor.Report{}, errors.New("--preflight: Sallyport runs only on Linux: run sallyport doctor --preflight on the node")
}
