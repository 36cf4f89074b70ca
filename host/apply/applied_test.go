package apply

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/sallyport/sallyport/internal/inet"
)

func TestAnErrorOfOneFamilyDoesNotHarmTheOther(t *testing.T) {
	six := FamilyErrors{Six: errors.New("no tunnel end")}
	for name, c := range map[string]struct {
		err                 error
		finished, harmsIPv4 bool
	}{
		"an apply that went on":     {six, true, false},
		"an apply that has stopped": {errors.Join(six, errors.New("no conntrack")), false, true},
	} {
		a := NewApplied(func(time.Duration, error) {})
		first, _ := a.Run(t.Context(), func(context.Context) error { return c.err })
		if first != c.finished || a.Finished() != c.finished || (a.FamilyError(inet.IPv4) != nil) != c.harmsIPv4 {
			t.Errorf("%s: first %t, finished %t, IPv4 is harmed by %v", name, first, a.Finished(), a.FamilyError(inet.IPv4))
		}
		if a.FamilyError(inet.IPv6) == nil || a.Ready() == nil || a.Last().Error != c.err.Error() {
			t.Errorf("%s: the error is lost: %+v", name, a.Last())
		}
	}
}
