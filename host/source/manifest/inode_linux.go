package manifest

import (
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// inodeOf returns the number of the file's inode, and its ctime in nanoseconds.
func inodeOf(info fs.FileInfo) (number uint64, changed int64) {
	if sys, ok := info.Sys().(*syscall.Stat_t); ok {
		return sys.Ino, sys.Ctim.Nano()
	}
	return 0, 0
}

// readLease takes a read lease on f (fcntl(2)). It fails with EAGAIN while any process has the file open for writing.
func readLease(f *os.File) error {
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	return err
}
