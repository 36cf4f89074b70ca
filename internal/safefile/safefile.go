// Package safefile reads files that people and other programs put in place. It refuses what could block the reader or
// never end: a named pipe, a socket, a device, and a file above the reader's size limit.
package safefile

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// Read returns the contents of a regular file. It fails if the file is longer than maxBytes.
func Read(path string, maxBytes int64) ([]byte, error) {
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f, path, maxBytes)
}

// ReadFileOrPipe is like Read, for a path that a user has given to be read once. That may be a pipe, such as a shell makes for
// <(COMMAND).
func ReadFileOrPipe(path string, maxBytes int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f, path, maxBytes)
}

// Open opens a regular file for reading, and refuses any other kind.
func Open(path string) (*os.File, error) {
	// Check before opening: opening alone activates some devices, and wakes the writer of a named pipe.
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if err := checkRegular(path, info); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if info, err = f.Stat(); err == nil { // the file may have been replaced meanwhile
		err = checkRegular(path, info)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// ReadAll reads r to its end, and fails if it is longer than maxBytes. name is for error messages.
func ReadAll(r io.Reader, name string, maxBytes int64) ([]byte, error) {
	var text bytes.Buffer
	size := int64(0)
	if f, is := r.(*os.File); is {
		if info, err := f.Stat(); err == nil {
			size = info.Size()
		}
	}
	if size <= maxBytes {
		text.Grow(int(size) + bytes.MinRead)
		if _, err := text.ReadFrom(io.LimitReader(r, maxBytes+1)); err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		size = int64(text.Len())
	}
	if size > maxBytes {
		return nil, fmt.Errorf("%s has more than %s, which is the size limit", name, formatSize(maxBytes))
	}
	return text.Bytes(), nil
}

func formatSize(bytes int64) string {
	for _, unit := range []string{"bytes", "KiB", "MiB"} {
		if bytes < 1<<10 || bytes%(1<<10) != 0 {
			return fmt.Sprint(bytes, " ", unit)
		}
		bytes >>= 10
	}
	return fmt.Sprint(bytes, " GiB")
}

func checkRegular(path string, info fs.FileInfo) error {
	what := "neither a file nor a directory"
	switch mode := info.Mode(); {
	case mode.IsRegular():
		return nil
	case mode.IsDir():
		what = "a directory"
	case mode&fs.ModeNamedPipe != 0:
		what = "a named pipe"
	case mode&fs.ModeSocket != 0:
		what = "a socket"
	case mode&fs.ModeDevice != 0:
		what = "a device"
	}
	return fmt.Errorf("%s is %s, not a regular file", path, what)
}
