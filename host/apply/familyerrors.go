package apply

import (
	"errors"

	"github.com/sallyport/sallyport/internal/inet"
)

// FamilyErrors are errors that each concern only one address family. An apply (one run of writing the rules to the kernel) that
// returns them has run all of its steps, so the traffic of a family without an error is unharmed.
type FamilyErrors struct{ Four, Six error }

// Add adds an error, which may be nil, to a family.
func (f *FamilyErrors) Add(family inet.Family, err error) {
	if family == inet.IPv6 {
		f.Six = errors.Join(f.Six, err)
	} else {
		f.Four = errors.Join(f.Four, err)
	}
}

// Of returns a family's error.
func (f FamilyErrors) Of(family inet.Family) error {
	if family == inet.IPv6 {
		return f.Six
	}
	return f.Four
}

// Err returns f as an error, or nil if both families are fine.
func (f FamilyErrors) Err() error {
	if f.Four == nil && f.Six == nil {
		return nil
	}
	return f
}

func (f FamilyErrors) Error() string { return errors.Join(f.Four, f.Six).Error() }
