package main

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/debian"
)

// lack makes the guest's kernel lack a build option. It returns a shell command for the guest, and may put a file for
// that command into the job's directory.
func (k kernel) lack(ctx context.Context, option, job string) (string, error) {
	name := strings.ToLower(option)
	family, isFamily := families[option]
	if isFamily {
		name = "nf_tables"
	}
	path, err := debian.Output(ctx, "", "modinfo", "-b", k.root, "-k", k.release, "-n", name)
	if path = strings.TrimSpace(path); err != nil || !filepath.IsAbs(path) {
		return "", fmt.Errorf("--without %s: Linux %s has no module %s", option, k.release, name)
	}
	if !isFamily {
		return "rm " + quote(path), nil
	}
	module, err := os.ReadFile(path)
	if err == nil {
		module, err = withoutChains(module, strings.ToLower(strings.TrimPrefix(option, "NF_TABLES_")), family)
	}
	if err != nil {
		return "", fmt.Errorf("--without %s: %s: %w", option, path, err)
	}
	return "cp /run/job/nf_tables.ko " + quote(path), os.WriteFile(filepath.Join(job, "nf_tables.ko"), module, 0o644)
}

// families has the build options that add a family to nf_tables, with that family's number.
var families = map[string]uint32{"NF_TABLES_ARP": unix.NFPROTO_ARP, "NF_TABLES_BRIDGE": unix.NFPROTO_BRIDGE}

// withoutChains returns nf_tables.ko without a chain type for a family. Its option has no module that could be removed: it makes
// nf_tables register that chain type (net/netfilter/nft_chain_filter.c). The returned module registers the type for
// NFPROTO_UNSPEC instead, so the kernel rejects every base chain of this one.
func withoutChains(module []byte, name string, number uint32) ([]byte, error) {
	f, err := elf.NewFile(bytes.NewReader(module))
	if err != nil {
		return nil, err
	}
	symbols, err := f.Symbols()
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(symbols, func(s elf.Symbol) bool { return s.Name == "nft_chain_filter_"+name })
	if i < 0 {
		return nil, errors.New("no symbol nft_chain_filter_" + name)
	}
	const familyOffset = 12 // in struct nft_chain_type, after the name's pointer and the type
	family := module[f.Sections[symbols[i].Section].Offset+symbols[i].Value+familyOffset:]
	if binary.LittleEndian.Uint32(family) != number {
		return nil, errors.New("struct nft_chain_type has an unknown layout")
	}
	binary.LittleEndian.PutUint32(family, unix.NFPROTO_UNSPEC)
	// The signature no longer matches. Without this trailer, the module counts as unsigned.
	return bytes.TrimSuffix(module, []byte("~Module signature appended~\n")), nil
}
