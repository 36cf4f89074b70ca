package tunnel

import "strings"

// CiliumMagic has the bits in which every fwmark of Cilium has a value. A mask may include them beside a field in the
// lowest seven bits. A mark is then Sallyport's only if these bits are zero, so both can use the same field.
const CiliumMagic = 0xf00

// Field returns the bits of the mask that hold the slot.
func (m Marks) Field() uint32 {
	if low := m.Mask &^ CiliumMagic; m.Mask&CiliumMagic == CiliumMagic && 0 < low && low < 0x80 {
		return low
	}
	return m.Mask
}

// HiddenPrefix begins the names of Sallyport's devices beside Cilium, which attaches its programs to every device with
// an address unless the name begins with "cni".
const HiddenPrefix = "cnisally"

// HeldPrefix begins the names of the devices that have a holder's VIPs, with every CNI.
const HeldPrefix = HiddenPrefix + "-"

// IsDeviceName reports whether a tunnel device may have the name.
func IsDeviceName(name string) bool {
	return strings.HasPrefix(name, "sally") || strings.HasPrefix(name, HiddenPrefix)
}

// CiliumHost is a device that every node of Cilium has.
const CiliumHost = "cilium_host"
