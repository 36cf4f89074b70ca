package allowlist

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"
)

// This file has the JSON encoding of an allowlist: the addresses of routes or nodes that a firewall should allow. Gateways
// serve the list in this encoding, and `sallyport allowlist sync` saves it.

// formatVersion is raised whenever an older reader would misunderstand.
const formatVersion = 1

// maxAddresses is the most addresses in a list: the default capacity of an ipset.
const maxAddresses = 65536

type document struct {
	Format int `json:"format"`
	List
}

// Encode returns a list as JSON. Equal lists have equal bytes.
func Encode(l List) []byte {
	l.Entries = slices.Clone(l.Entries)
	slices.SortFunc(l.Entries, func(a, b Entry) int { return cmp.Compare(a.Name, b.Name) })
	for i, e := range l.Entries {
		l.Entries[i].Addresses = slices.SortedFunc(slices.Values(e.Addresses), netip.Addr.Compare)
	}
	if l.Entries == nil {
		l.Entries = []Entry{}
	}
	text, err := json.MarshalIndent(document{formatVersion, l}, "", "  ")
	if err != nil {
		panic(err) // every type in a document can be marshalled
	}
	return append(text, '\n')
}

// Decode parses the output of Encode. It accepts a list whole or not at all, and refuses one that has anything but
// single addresses of hosts.
func Decode(text []byte) (List, error) {
	var d document
	if err := json.Unmarshal(text, &d); err != nil {
		return List{}, fmt.Errorf("not an allowlist: %w", err)
	}
	if d.Format != formatVersion {
		return List{}, fmt.Errorf("the list has format %d, and this version reads format %d: run the same version on both ends",
			d.Format, formatVersion)
	}
	if d.Kind != Routes && d.Kind != Nodes {
		return List{}, fmt.Errorf("unknown kind of list %q: expected routes or nodes", d.Kind)
	}
	names, n := map[string]bool{}, 0
	for _, e := range d.Entries {
		if !validName(e.Name) {
			return List{}, fmt.Errorf("%q is not a valid Kubernetes object name", e.Name)
		}
		if names[e.Name] {
			return List{}, fmt.Errorf("%s is in the list twice", e.Name)
		}
		names[e.Name] = true
		for _, a := range e.Addresses {
			if err := CheckHostAddr(a); err != nil {
				return List{}, fmt.Errorf("%s: %w", e.Name, err)
			}
		}
		n += len(e.Addresses)
	}
	switch {
	case n > maxAddresses:
		return List{}, fmt.Errorf("the list has %d addresses, more than the limit of %d", n, maxAddresses)
	case d.Empty && n > 0:
		return List{}, fmt.Errorf("the list is marked as empty but has %d addresses", n)
	}
	return d.List, nil
}

// CheckHostAddr returns an error if a cannot be the address of a single, reachable host.
func CheckHostAddr(a netip.Addr) error {
	isPlain := a.Zone() == "" && !a.Is4In6()
	if !a.IsValid() || !a.IsGlobalUnicast() || !isPlain {
		return fmt.Errorf("%s is not a routable unicast address", a)
	}
	return nil
}

// validName reports whether name has the length and characters of a Kubernetes object's name, which need no escaping.
func validName(name string) bool {
	return name != "" && len(name) <= 253 && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-.") == ""
}

const checksumHeader = "sallyport-allowlist %d crc32c %08x\n"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// EncodeWithChecksum encodes a list for the disk, behind a header with a checksum.
func EncodeWithChecksum(l List) []byte {
	body := Encode(l)
	return append(fmt.Appendf(nil, checksumHeader, formatVersion, crc32.Checksum(body, castagnoli)), body...)
}

// DecodeWithChecksum parses the output of EncodeWithChecksum, and refuses it if it is damaged.
func DecodeWithChecksum(text []byte) (List, error) {
	head, body, found := bytes.Cut(text, []byte("\n"))
	var version int
	var sum uint32
	if n, err := fmt.Sscanf(string(head)+"\n", checksumHeader, &version, &sum); !found || n != 2 || err != nil {
		return List{}, errors.New("not a saved list, or truncated")
	}
	if got := crc32.Checksum(body, castagnoli); got != sum {
		return List{}, fmt.Errorf("damaged: checksum %08x, written as %08x", got, sum)
	}
	return Decode(body)
}
