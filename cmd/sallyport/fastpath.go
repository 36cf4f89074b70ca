package main

import (
	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/fastpath"
)

// fastPathFlag registers --fast-path. As with a boolean flag, giving it without a value means true.
func fastPathFlag(f *pflag.FlagSet, mode *fastpath.Mode, usage string) {
	*mode = fastpath.Auto
	f.Var(mode, "fast-path", usage+". auto: where the kernel can (Linux 6.6, CAP_BPF) and nobody else counts or filters them; true: also where somebody counts them; false: off")
	f.Lookup("fast-path").NoOptDefVal = string(fastpath.On)
}
