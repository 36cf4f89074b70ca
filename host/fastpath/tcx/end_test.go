package tcx

import (
	"net/netip"
	"testing"
)

func TestEndingAPodCostsOnlyItsOwnConnections(t *testing.T) {
	p, c := openGateway(t)
	port := uint16(0)
	let := func(pod netip.Addr, count int) {
		for range count {
			port++
			c.Pod, c.VIP = netip.AddrPortFrom(pod, port), netip.AddrPortFrom(theVIP, port)
			if err := p.Offload(c); err != nil {
				t.Fatal(err)
			}
		}
	}
	ends := func(what string, pod netip.Addr, wantLeft int, wantWalk bool) {
		t.Helper()
		asked, left := 0, 0
		if err := p.End(func(k PodRoute) bool { asked++; return k.Pod == pod }); err != nil {
			t.Fatal(err)
		}
		if err := each(p.kernel.SallyHome, func(key, half) { left++ }); err != nil {
			t.Fatal(err)
		}
		if walked := asked > maxKeysPerPod; left != wantLeft || walked != wantWalk {
			t.Errorf("%s: %d connections are left, walk: %t; want %d, walk: %t", what, left, walked, wantLeft, wantWalk)
		}
	}
	busy, small, other := podAddr, podAddr.Next(), podAddr.Next().Next()
	const many = maxKeysPerPod + 5
	let(busy, many)
	let(small, 3)
	port--
	let(other, 1) // it takes over a port of the VIP
	ends("a pod without connections", other.Next(), many+3, false)
	ends("a small pod", small, many+1, false)

	for pod := netip.MustParseAddr("10.1.0.0"); p.added.lists[PodRoute{other, c.Node, c.Counter}] != nil; pod = pod.Next() {
		p.added.add(PodRoute{Pod: pod}, key{})
	}
	for known := range p.added.lists { // they only had to fill the lists
		if !known.Node.IsValid() {
			delete(p.added.lists, known)
		}
	}
	ends("a pod that has made room", other, many, true)
	ends("a busy pod", busy, 0, true)
	let(busy, 2)
	ends("its successor", busy, 0, false)
}
