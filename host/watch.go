package host

import (
	"context"

	"github.com/sallyport/sallyport/cluster"
)

// Watch calls changed with the name of what was changed whenever another program changes our table. It returns when ctx
// is done.
func (f *Filter) Watch(ctx context.Context, changed func(what string)) error {
	return f.applier.Watch(ctx, f.table, changed)
}

// Undone returns the problem that another program keeps changing the object that what names, or nil if what is "".
func Undone(what string) []cluster.Problem {
	if what == "" {
		return nil
	}
	return []cluster.Problem{{
		Object: cluster.ObjectOf(what), Reason: cluster.Misconfigured,
		Message: "is ours, and another program removes or changes it again and again, so that it is put back every few seconds only: " +
			"stop that program, or have it leave alone what it did not make (systemd-networkd: ManageForeignRoutingPolicyRules=no and ManageForeignRoutes=no)",
	}}
}
