package cni

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// MarkerFile is the path of the marker file. The agent writes it once the node's rules are in the kernel, and the CNI plugin
// waits for it. It contains the boot ID, so it is valid for one boot.
type MarkerFile string

// RunDir is the directory of the marker file. A reboot usually empties it. Where the file survives, its boot ID shows that it
// is stale.
const RunDir = "/run/sallyport"

func markerFileIn(dir string) MarkerFile { return MarkerFile(filepath.Join(dir, "steering")) }

const bootID = "kernel/random/boot_id"

// Set writes the marker file for this boot.
func (m MarkerFile) Set() error {
	boot, err := sysctl.Read(bootID)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(string(m)), 0o755)
	}
	if err == nil {
		err = atomicfile.Write(string(m), 0o644, boot)
	}
	if err != nil {
		return fmt.Errorf("tell the CNI plugin that the node's rules are in place: %w", err)
	}
	return nil
}

// Check returns nil if the marker file was written since the last boot.
func (m MarkerFile) Check() error {
	boot, err := sysctl.Read(bootID)
	if err != nil {
		return err
	}
	content, err := os.ReadFile(string(m))
	if err == nil && !bytes.Equal(content, boot) {
		err = fmt.Errorf("%s is from an earlier boot", m)
	}
	return err
}

// pollEvery is how often Await checks the marker file.
const pollEvery = 100 * time.Millisecond

// Await waits for the marker file. On a timeout it returns the error of the last check.
func (m MarkerFile) Await(wait time.Duration) error {
	for end := time.Now().Add(wait); ; time.Sleep(pollEvery) {
		if err := m.Check(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// clear removes the marker file, and the agent's other files in its directory.
func (m MarkerFile) clear() error {
	err := os.Remove(string(m))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	err = errors.Join(err, remove(m.rulesFile()))
	_ = os.Remove(m.socket())              // a killed agent leaves it
	_ = os.Remove(filepath.Dir(string(m))) // the folder stays if it is a mount point or not empty
	return err
}
