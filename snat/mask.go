package snat

import (
	"fmt"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// MaskProblems returns a Problem if --mark-mask overlaps RouteMask, the bits of the ct mark that hold the route's ID. A gateway
// still starts with such a mask, because some routes may still work: those whose ID has none of the overlapping bits set.
func MaskProblems(marks tunnel.Marks) []cluster.Problem {
	shared := marks.Mask & RouteMask
	if shared == 0 {
		return nil
	}
	return []cluster.Problem{cluster.MarkMaskTooWide.On(cluster.Object{Name: fmt.Sprintf("--mark-mask %#x", marks.Mask)},
		fmt.Sprintf(
			"bits %#x also hold the route's ID in the ct mark, so gateways drop the traffic of some or all routes: "+
				"give all gateways and agents a mask within 0xffff, such as 0x1f00", shared))}
}
