package objects

import (
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/cluster"
)

// In a manifest, a Pod's address may be a CIDR, which stands for a whole subnet of containers. These limit its size, because
// each address costs nftables set elements and a kernel route.
const (
	leastHostBits = 2
	mostHostBits  = 10
)

// addPodIP adds an address to the pod, or all addresses of a CIDR. An API server never sends a CIDR.
func addPodIP(pod *cluster.Pod, errs field.ErrorList, path *field.Path, text string) field.ErrorList {
	if !strings.Contains(text, "/") {
		pod.Addrs, errs = appendAddr(pod.Addrs, errs, path, text)
		return errs
	}
	invalid := func(why string) field.ErrorList { return append(errs, field.Invalid(path, text, why)) }
	subnet, err := netip.ParsePrefix(text)
	switch hostBits := subnet.Addr().BitLen() - subnet.Bits(); {
	case err != nil || !subnet.Addr().IsGlobalUnicast() || subnet.Addr().Is4In6():
		return invalid("not a subnet of containers: write one such as 10.89.1.0/24")
	case hostBits < leastHostBits || hostBits > mostHostBits:
		return invalid("a subnet must have 4 to 1,024 addresses: use /22 to /30, or /118 to /126 for IPv6")
	case subnet != subnet.Masked():
		return invalid("has host bits: write " + subnet.Addr().String() + " for one container, or " + subnet.Masked().String() + " for the whole subnet")
	case slices.ContainsFunc(pod.Addrs, func(a netip.Addr) bool { return a.Is4() == subnet.Addr().Is4() }):
		return invalid("the Pod already has an address of this family: write another Pod for this subnet")
	}
	pod.Subnets = append(pod.Subnets, subnet)
	for addr := subnet.Addr(); subnet.Contains(addr); addr = addr.Next() {
		pod.Addrs = append(pod.Addrs, addr)
	}
	return errs
}
