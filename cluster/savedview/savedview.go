// Package savedview stores a daemon's last good view, its Snapshot of the cluster state, on disk. A daemon that starts while its
// source is unavailable can then steer and SNAT as before.
package savedview

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// version is the version of the file format. A reader rejects a file of any other version, and a host without a view sends no
// traffic through a VIP. So a new field normally keeps the version, and older readers ignore the field. Raise it only if a
// field's meaning changes, or if ignoring a new field would do harm.
const version = 1

// MaxSize is the largest size of a saved view, in bytes.
const MaxSize = 1 << 30

const header = "sallyport-view %d crc32c %08x\n"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Save replaces the file by the view. Whatever happens meanwhile, the file holds
// the old view or the new one.
func Save(file string, s cluster.Snapshot) error {
	body, err := json.Marshal(toSaved(s))
	if err == nil {
		body, err = withAppendix(body, s) // a second JSON value
	}
	if err != nil {
		return fmt.Errorf("encode the cluster state: %w", err)
	}
	return atomicfile.Write(file, 0o600, fmt.Appendf(nil, header, version, crc32.Checksum(body, castagnoli)), body)
}

// Restore reads a view that Save wrote. The error says why it cannot be used; it
// is fs.ErrNotExist when none was saved.
func Restore(file string) (cluster.Snapshot, error) {
	raw, err := safefile.Read(file, MaxSize)
	if err != nil {
		return cluster.Snapshot{}, fmt.Errorf("read the saved cluster state: %w", err)
	}
	s, err := decode(raw)
	if err != nil {
		return cluster.Snapshot{}, fmt.Errorf("saved cluster state %s: %w: the file is rewritten as soon as --source can be read; delete it to clear this message", file, err)
	}
	return s, nil
}

func decode(raw []byte) (cluster.Snapshot, error) {
	var s cluster.Snapshot
	first, body, found := bytes.Cut(raw, []byte("\n"))
	var v int
	var sum uint32
	if n, err := fmt.Sscanf(string(first)+"\n", header, &v, &sum); !found || n != 2 || err != nil {
		return s, errors.New("not a saved cluster state, or truncated")
	}
	if v != version {
		return s, fmt.Errorf("written in format %d, and this version reads format %d", v, version)
	}
	if got := crc32.Checksum(body, castagnoli); got != sum {
		return s, fmt.Errorf("damaged: checksum %08x, written as %08x", got, sum)
	}
	d := json.NewDecoder(bytes.NewReader(body))
	var read saved
	if err := d.Decode(&read); err != nil {
		return cluster.Snapshot{}, fmt.Errorf("damaged: %w", err)
	}
	s = read.restore()
	if err := readAppendix(body[d.InputOffset():], &s); err != nil {
		return cluster.Snapshot{}, fmt.Errorf("damaged: %w", err)
	}
	return s, nil
}
