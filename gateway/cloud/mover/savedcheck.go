package mover

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
	"github.com/sallyport/sallyport/vip"
)

// savedCheck is a file in --state-dir that records that a VIP's check has passed. The mover program moves a VIP through a
// cloud's API, and a gateway is eligible for the VIP only after that program's "check" command has succeeded. The file keeps a
// gateway eligible if it restarts while the cloud's API is down. The file is valid only while four settings are unchanged: the
// program, the node, the SNAT address and the uplink interface.
type savedCheck struct {
	file string // "": nothing is remembered
	text []byte // the file's expected content, with a hash of the four settings
}

func newSavedCheck(cfg Config, v vip.VIP) savedCheck {
	if cfg.StateDir == "" {
		return savedCheck{}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %s %s", cfg.Command, cfg.Node, v.Source(), v.Outside()))
	// The file's name must keep matching the pattern that savedview.Clear deletes.
	file := filepath.Join(cfg.StateDir, "gateway-mover-"+v.Addr.String()+".json")
	return savedCheck{file: file, text: fmt.Appendf(nil, `{"checked":"%x"}`, sum)}
}

func (m savedCheck) passed() bool {
	text, err := safefile.Read(m.file, int64(len(m.text)))
	return err == nil && bytes.Equal(text, m.text)
}

func (m savedCheck) set(passed bool) error {
	if m.file == "" {
		return nil
	}
	if !passed {
		if err := os.Remove(m.file); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(m.file), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(m.file, 0o600, m.text)
}
