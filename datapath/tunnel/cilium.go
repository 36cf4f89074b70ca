package tunnel

import "strings"

// This file has the fwmark bits and the device names that let Sallyport run on a node with the CNI Cilium.

// CiliumMagicMask has the fwmark bits in which Cilium puts the type of a mark, its "magic". They are nonzero in every mark of
// Cilium. Sallyport's mask may include them, in addition to its own bits among the lowest seven, as in 0xf1f. Sallyport's marks
// then have zero in the magic bits, so they never match a mark of Cilium, even one that uses the same low bits.
const CiliumMagicMask = 0xf00

// SlotBits returns the bits of the mask that hold the slot, the number that stands for a VIP in a mark. If the mask is
// CiliumMagicMask plus bits among the lowest seven, only those low bits hold the slot. Otherwise the whole mask does.
func (m Marks) SlotBits() uint32 {
	if low := m.Mask &^ CiliumMagicMask; m.Mask&CiliumMagicMask == CiliumMagicMask && 0 < low && low < 0x80 {
		return low
	}
	return m.Mask
}

// CiliumIgnoredPrefix begins the names of Sallyport's devices on a node with Cilium. Cilium attaches its BPF programs to every
// device with an address, unless the name begins with "cni".
const CiliumIgnoredPrefix = "cnisally"

// VIPDevicePrefix begins the names of the devices on which a holder configures its VIPs. It is used with every CNI.
const VIPDevicePrefix = CiliumIgnoredPrefix + "-"

// IsDeviceName reports whether a tunnel device may have the name.
func IsDeviceName(name string) bool {
	return strings.HasPrefix(name, "sally") || strings.HasPrefix(name, CiliumIgnoredPrefix)
}

// CiliumHost is a device that every node of Cilium has.
const CiliumHost = "cilium_host"

// CiliumOverlays are the devices by which Cilium in tunnel mode sends packets to the pods of other nodes.
var CiliumOverlays = []string{"cilium_vxlan", "cilium_geneve"}

// CalicoBPF is a device of Calico's eBPF data plane, which forwards pods' packets past netfilter as Cilium does.
const CalicoBPF = "bpfin.cali"
