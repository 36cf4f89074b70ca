package syncer

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/internal/subprocess"
)

// Sets is a Firewall made of this host's nftables or ipset sets.
type Sets struct {
	sets  allowlist.Sets
	adopt bool
}

// NewSets returns the Firewall for sets. adopt allows it to take over sets that Sallyport did not create.
func NewSets(sets allowlist.Sets, adopt bool) (*Sets, error) {
	if _, err := exec.LookPath("ipset"); err != nil && sets.Table == "" { // no nftables table: the sets are ipsets
		return nil, errors.New("ipset is not installed on this host: install the package of that name")
	}
	return &Sets{sets, adopt}, nil
}

// Apply makes each set equal to the addresses of its IP version, atomically. An error in one set does not keep the
// other from being changed.
func (f *Sets) Apply(ctx context.Context, all []allowlist.Address) (added, removed []netip.Addr, err error) {
	var errs []error
	for _, s := range f.sets.Pair() {
		c, err := f.apply(ctx, s, s.Of(all))
		if err != nil {
			errs = append(errs, err)
			continue
		}
		added, removed = append(added, c.Added...), append(removed, c.Removed...)
	}
	return added, removed, errors.Join(errs...)
}

func (f *Sets) apply(ctx context.Context, s allowlist.Set, want []allowlist.Address) (allowlist.Change, error) {
	if s.Table != "" {
		return f.applyNFT(s, want)
	}
	found, err := readIPSet(ctx, s)
	if err != nil {
		return allowlist.Change{}, err
	}
	c, err := s.Compare(found, want, f.adopt)
	if err != nil || !c.Needed {
		return c, err
	}
	if _, err := subprocess.Run(ctx, s.ReplaceScript(found.Exists, want), "ipset", "restore"); err != nil {
		return allowlist.Change{}, fmt.Errorf("change %s: %w", s, err)
	}
	return c, nil
}

func readIPSet(ctx context.Context, s allowlist.Set) (allowlist.SetState, error) {
	out, err := subprocess.Run(ctx, "", "ipset", "save", s.KernelName())
	switch {
	case err == nil:
		return s.ParseIPSet([]byte(out))
	case strings.Contains(err.Error(), "does not exist"):
		return allowlist.SetState{}, nil
	}
	return allowlist.SetState{}, fmt.Errorf("look at %s: %w", s, err)
}
