// Package boottime provides the clock that leases are measured by.
package boottime

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Now returns the time since boot, suspended time included. Go's own monotonic clock stops while a host is suspended
// (CLOCK_MONOTONIC), so a holder that resumes would rely on a lease that has long expired.
func Now() time.Duration {
	var ts unix.Timespec
	// The call cannot block, so the scheduler need not know of it.
	if _, _, err := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0); err != 0 {
		// Only an invalid clock or address can fail, and CLOCK_BOOTTIME is in every
		// kernel since 2.6.39; going on without a clock would risk two holders.
		panic("read CLOCK_BOOTTIME: " + err.Error())
	}
	return time.Duration(ts.Nano())
}

// Tick returns the period of the kernel's timer, 1/HZ. The kernel counts the timeouts of nftables in ticks.
func Tick() time.Duration {
	var resolution unix.Timespec
	if err := unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &resolution); err != nil {
		panic("read the resolution of CLOCK_MONOTONIC_COARSE: " + err.Error()) // it is in every kernel since 2.6.32
	}
	return time.Duration(resolution.Nano())
}
