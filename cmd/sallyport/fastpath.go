//go:build linux

package main

import (
	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/host/fastpath"
)

// fastPathFlag registers --fast-path. As with a boolean flag, giving it without a value means true.
func fastPathFlag(f *pflag.FlagSet, mode *fastpath.Mode, usage string) {
	*mode = fastpath.Auto
	f.Var(mode, "fast-path",
		usage+". auto: if the kernel supports it (Linux 6.6, CAP_BPF) and no other software counts or filters their packets; true: also report a kernel without support; false: off")
	f.Lookup("fast-path").NoOptDefVal = string(fastpath.On)
}
