package ethernet

import "golang.org/x/sys/unix"

// ConfineThread leaves a locked thread only NET_ADMIN and BPF, for good. The chart and the systemd units grant no more
// that counts for BPF: with CAP_PERFMON or CAP_SYS_ADMIN, the verifier is more lenient.
func ConfineThread() error {
	const low, high = 1 << unix.CAP_NET_ADMIN, 1 << (unix.CAP_BPF - 32)
	caps := [2]unix.CapUserData{{Effective: low, Permitted: low}, {Effective: high, Permitted: high}}
	return unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &caps[0])
}
