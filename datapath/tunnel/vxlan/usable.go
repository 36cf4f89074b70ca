package vxlan

import (
	"errors"
	"fmt"
	"slices"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// usablePart returns the part of the plan that can be applied, with its routes sorted by key, and an error for the
// rest.
func usablePart(plan tunnel.Plan) (tunnel.Plan, error) {
	byKey := func(a, b tunnel.Route) int { return keyOf(a).compare(keyOf(b)) }
	if !slices.IsSortedFunc(plan.Routes, byKey) {
		plan.Routes = slices.SortedStableFunc(slices.Values(plan.Routes), byKey)
	}
	var errs []error
	var last key // of the last accepted route; the routes are sorted, so a duplicate comes right after it
	checkRoute := func(r tunnel.Route) (err error) {
		endsDiffer := r.Remote.IsValid() && r.Remote.Is6() != plan.Local.Is6()
		switch {
		case !plan.Family.Has(r.Dst.Addr()) || endsDiffer, r.Src.IsValid() && !plan.Family.Has(r.Src):
			err = fmt.Errorf("route %s in table %d to tunnel end %s: not of the address family of this host's end, %s",
				r.Dst, r.Table, r.Remote, plan.Local)
		case !r.Dst.IsValid() || r.Dst != r.Dst.Masked():
			err = fmt.Errorf("route %s in table %d: not a network", r.Dst, r.Table)
		case r.Table < plan.FirstTable || r.Table > plan.LastTable:
			err = fmt.Errorf("route %s in table %d: outside of tables %d to %d", r.Dst, r.Table, plan.FirstTable, plan.LastTable)
		case keyOf(r) == last:
			err = fmt.Errorf("route %s in table %d: twice in one plan", r.Dst, r.Table)
		default:
			last = keyOf(r)
		}
		return err
	}
	// A plan may have many routes, and usually all are valid. So kept is filled only from the first refused route on.
	var kept []tunnel.Route
	for i, r := range plan.Routes {
		err := checkRoute(r)
		switch {
		case err != nil && errs == nil:
			kept = slices.Clone(plan.Routes[:i])
			fallthrough
		case err != nil:
			errs = append(errs, err)
		case errs != nil:
			kept = append(kept, r)
		}
	}
	if errs != nil {
		plan.Routes = kept
	}
	var rules []tunnel.Rule
	for _, r := range plan.Rules {
		switch {
		case r.Table < plan.FirstTable || r.Table > plan.LastTable:
			errs = append(errs, fmt.Errorf("%s: outside of tables %d to %d", ruleString(r), plan.FirstTable, plan.LastTable))
		case r.Family != plan.Family:
			errs = append(errs, fmt.Errorf("%s: not of the address family of this host's end, %s", ruleString(r), plan.Local))
		default:
			rules = append(rules, r)
		}
	}
	plan.Rules = rules
	return plan, errors.Join(errs...)
}
