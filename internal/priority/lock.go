package priority

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// minMemoryLimitToLock is the lowest memory limit under which the executable is locked into memory. It leaves room for the
// whole executable and for the heap of the largest gateway in docs/reference/sizing.md. A gateway may fit into a lower limit
// only because the kernel evicts its unused code, and mlock would then get it OOM-killed.
const minMemoryLimitToLock = 512 << 20

// LockProgram locks the whole executable into memory with mlock(2), and returns its size. After an error nothing is locked.
//
// A host that is short of memory evicts the pages of programs. Reading them again stops a process for seconds, at any
// priority. The code of a failover would go first, because it has not run yet.
//
// The heap is not locked, so no allocation counts against RLIMIT_MEMLOCK. Only swap can take the heap away.
func LockProgram() (bytes uint64, err error) { return lockProgram(os.DirFS("/")) }

func lockProgram(root fs.FS) (bytes uint64, err error) {
	if limit := memoryLimit(root); limit < minMemoryLimitToLock {
		return 0, fmt.Errorf("the memory limit of %d MiB is below %d MiB", limit>>20, minMemoryLimitToLock>>20)
	}
	mappings, err := programMappings(root)
	if err != nil {
		return 0, err
	}
	for _, m := range mappings {
		if _, _, errno := unix.Syscall(unix.SYS_MLOCK, m.start, m.end-m.start, 0); errno != 0 {
			_ = unix.Munlockall()
			if errno == unix.EPERM || errno == unix.ENOMEM { // RLIMIT_MEMLOCK is zero, or too low
				return 0, errors.New("CAP_IPC_LOCK missing")
			}
			return 0, fmt.Errorf("mlock: %w", errno)
		}
		bytes += uint64(m.end - m.start)
	}
	return bytes, nil
}

type mapping struct{ start, end uintptr }

// programMappings returns the readable, private mappings of files: the program and any libraries (proc_pid_maps(5)). It
// does not compare them with /proc/self/exe, whose device and inode can differ on overlayfs.
func programMappings(root fs.FS) (mappings []mapping, err error) {
	text, err := fs.ReadFile(root, "proc/self/maps")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		var m mapping
		var mode, skipped, file string
		_, err := fmt.Sscanf(line, "%x-%x %s %s %s %s %s", &m.start, &m.end, &mode, &skipped, &skipped, &skipped, &file)
		isPrivateAndReadable := strings.HasPrefix(mode, "r") && strings.HasSuffix(mode, "p")
		if err == nil && isPrivateAndReadable && strings.HasPrefix(file, "/") {
			mappings = append(mappings, m)
		}
	}
	if len(mappings) == 0 {
		return nil, errors.New("/proc/self/maps lists no program")
	}
	return mappings, nil
}
