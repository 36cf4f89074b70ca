package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
	"github.com/sallyport/sallyport/vip"
)

// To move a VIP, the cloud's API needs resource IDs, which read-only requests look up. This file runs those lookups and
// caches the IDs on disk, so that a failover still works while the cloud throttles or fails such requests.

// optionalLookupTimeout limits the lookups before a move if the IDs are cached, because the move can then do without them.
const optionalLookupTimeout = 3 * time.Second

// maxIDFileSize is the size limit of the file of IDs.
const maxIDFileSize = 4 << 10

// idFile returns the path of the file that caches the cloud's resource IDs, or "" if VIP_STATE_DIR is not set. Each successful
// run with the verb vip.Check updates the file. Each combination of settings gets its own file.
func idFile(cloud, server string, v vip.VIP) string {
	dir := os.Getenv("VIP_STATE_DIR")
	if dir == "" {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %s %q", server, v.Source(), v.Uplink))
	return filepath.Join(dir, fmt.Sprintf("%s-%s-%x.json", cloud, v.Addr, sum[:8]))
}

// lookUp runs the provider's read-only API requests, which find the resource IDs. If the file has cached IDs, lookUp continues
// after a failed request, and returns that failure as readErr. Clouds throttle each API action separately, so the move may still
// be accepted. After any other failure, lookUp stops and returns err.
func lookUp(ctx context.Context, p provider, verb vip.Verb, file string) (readErr, err error) {
	saved, _ := safefile.Read(file, maxIDFileSize) // without it, all lookups must succeed
	cached := restoreIDs(saved, p.IDs())
	if cached && verb == vip.Move {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, optionalLookupTimeout)
		defer cancel()
	}
	for _, lookup := range p.Lookups() {
		err := printIfWarning(lookup(ctx))
		switch _, requestFailed := errors.AsType[vip.APIError](err); {
		case requestFailed && cached:
			readErr = cmp.Or(readErr, err)
		case requestFailed:
			return nil, err
		// If the API has answered, but not with what the VIP needs, the cached IDs can no longer be trusted.
		case err != nil:
			if removal := os.Remove(file); !errors.Is(removal, fs.ErrNotExist) {
				err = errors.Join(err, removal)
			}
			return nil, err
		}
	}
	if verb == vip.Check && readErr == nil && file != "" {
		if err := saveIDs(file, saved, p.IDs()); err != nil {
			warn(fmt.Errorf("a failover will need the API's reads: %w", err))
		}
	}
	return readErr, nil
}

// restoreIDs sets the IDs from their JSON, and reports whether the JSON had all of them. The values of ids are pointers.
func restoreIDs(saved []byte, ids map[string]any) bool {
	var values map[string]json.RawMessage
	if json.Unmarshal(saved, &values) != nil {
		return false
	}
	for name, id := range ids {
		if json.Unmarshal(values[name], id) != nil {
			return false
		}
	}
	return true
}

func saveIDs(file string, saved []byte, ids map[string]any) error {
	text, err := json.Marshal(ids)
	if err != nil || bytes.Equal(text, saved) {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(file, 0o600, text)
}
