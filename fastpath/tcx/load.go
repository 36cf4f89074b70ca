package tcx

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/fastpath/bpf"
	"github.com/sallyport/sallyport/tunnel"
)

// Without CAP_PERFMON the verifier refuses a 32-bit write to a stack slot that has held a pointer, so the compiler must
// not share slots between spilled registers.
//
//go:generate -command bpf2go go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-19 -target bpfel,bpfeb -no-global-types -cflags "-mcpu=v3 -mllvm -no-stack-slot-sharing -fno-strict-aliasing -Wall -Werror -idirafter /usr/include/x86_64-linux-gnu"
//go:generate bpf2go node node.c
//go:generate bpf2go gateway gateway.c
//go:generate bpf2go turn turn.c

// load sets the programs' constants and loads them into the kernel.
func load(spec *ebpf.CollectionSpec, d Device, s seal, into any, with *ebpf.CollectionOptions) error {
	// The layout is that of the variable tunnel in tunnel.h.
	built := struct {
		Interface        uint32
		Underlays        Interfaces
		MTU, MTUv6, VNI  uint32
		Local, Local6    [16]byte
		Port             [2]byte
		FirstPort, Ports uint16
		TTL, _           uint8
	}{
		Interface: uint32(d.Index), Underlays: d.Underlays, MTU: uint32(d.MTU), MTUv6: uint32(max(0, d.MTU-tunnel.OverheadIPv6+tunnel.Overhead)), VNI: d.VNI,
		Local: d.Local.As16(), Local6: d.Local6.As16(),
		FirstPort: d.FirstPort, Ports: d.LastPort - d.FirstPort, TTL: d.TTL,
	}
	binary.BigEndian.PutUint16(built.Port[:], d.Port)
	// A ring buffer must consist of whole pages, and some kernels have pages of 64 KiB.
	long := spec.Maps["sally_long"]
	long.MaxEntries = max(long.MaxEntries, uint32(os.Getpagesize()))
	err := errors.Join(spec.Variables["tunnel"].Set(built), spec.Variables["seal"].Set(uint64(s)))
	if err == nil {
		err = spec.LoadAndAssign(into, with)
	}
	if err != nil {
		return fmt.Errorf("load BPF programs: %w", err)
	}
	return nil
}

// explain adds the cure to an error from loading or attaching programs.
func explain(err error) error {
	if lacksTCX() {
		return errNoTCX
	}
	return bpf.Explain(err, "6.6", "CONFIG_BPF_SYSCALL and CONFIG_NET_XGRESS")
}
