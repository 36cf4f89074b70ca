package e2e

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// fixedPort is an unconnected UDP socket, as SIP and IPsec use one.
type fixedPort struct{ *net.UDPConn }

func (w *world) fixedPort(host string, at netip.Addr) fixedPort {
	w.t.Helper()
	ns, err := w.Namespace(host)
	w.must(err)
	var conn *net.UDPConn
	w.must(ns.Do(func() error {
		conn, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(at, 0)))
		return err
	}))
	w.t.Cleanup(func() { _ = conn.Close() })
	return fixedPort{conn}
}

func (p fixedPort) addr() netip.AddrPort { return p.LocalAddr().(*net.UDPAddr).AddrPort() }

// reaches sends a datagram to an address, and returns its source as the other socket sees it.
func (p fixedPort) reaches(other fixedPort, to netip.AddrPort) (netip.AddrPort, error) {
	text := time.Now().String()
	if _, err := p.WriteToUDPAddrPort([]byte(text), to); err != nil {
		return netip.AddrPort{}, err
	}
	_ = other.SetReadDeadline(time.Now().Add(time.Second))
	for buf := make([]byte, 100); ; {
		if n, from, err := other.ReadFromUDPAddrPort(buf); err != nil || string(buf[:n]) == text {
			return from, err
		}
	}
}

// fixedFlow is UDP between two fixed ports.
type fixedFlow struct {
	name           string
	client, server fixedPort
	oneWay         bool
}

// passes waits for a round trip, or one datagram of a flow without replies, in which the partner sees the VIP.
func (w *world) passes(f fixedFlow, to netip.AddrPort, vip netip.Addr) {
	w.t.Helper()
	w.await(func() error {
		seen, err := f.client.reaches(f.server, to)
		answerer := to
		if err == nil && !f.oneWay {
			answerer, err = f.server.reaches(f.client, seen)
		}
		if err != nil || answerer != to || (seen.Addr() != vip && to.Addr() != vip) {
			return fmt.Errorf("%s does not pass by %s: from %s, answered by %s: %v", f.name, vip, seen, answerer, err)
		}
		return nil
	})
}

// The node and the gateway each pin a flow to a VIP, and one of them may forget the flow before the other.
func TestUDPFromAFixedPortFollowsItsRouteToANewVIP(t *testing.T) {
	t.Parallel()
	old, next := []netip.Addr{theVIP, theVIP6}, []netip.Addr{otherVIP, lab.Twin(otherVIP)}
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, VIPs: slices.Concat(old, next)})
	callbacks := fmt.Sprintf("callbacks: [{from: [%s/32, '%s/128'], ports: [{protocol: UDP, port: %d}]}]", partner, partner6, callUDPPort)
	w.must(w.Manifests.WriteRoute("payments", poolSpec(old, callbacks)))
	pod, err := w.Pod(selected(2))
	w.must(err)
	pods := []netip.Addr{pod.Addr, lab.Twin(pod.Addr)}
	w.begin()
	forget := func(node int, args ...string) {
		_, _ = w.Exec(lab.NodeName(node), "conntrack", append([]string{"-D", "-p", "udp"}, args...)...) // fails if there is no entry
	}
	for i, f := range families {
		flow := func(name string, oneWay bool) fixedFlow {
			return fixedFlow{f.name + " " + name, w.fixedPort(selected(2), pods[i]), w.fixedPort(lab.PartnerHost, f.partner), oneWay}
		}
		port := func(p fixedPort) string { return fmt.Sprint(p.addr().Port()) }
		family := map[bool]string{false: "ipv4", true: "ipv6"}[f.vip.Is6()]
		kept, paused, logs := flow("kept flow", false), flow("paused flow", false), flow("one-way flow", true)
		call := flow("callback", false)
		call.client, call.server = call.server, call.client
		w.must(w.Manifests.WriteService("hooks", "payments", pods[i:i+1], lab.Called{Name: "sip", Protocol: "UDP", Port: callUDPPort, Target: call.server.addr().Port()}))
		w.must(w.Manifests.WriteRoute("payments", poolSpec(old, callbacks)))
		w.awaitVIPsOfRoute(old)
		w.seenEventually(selected(2), f.partner, old[i], next[i])
		for range 70 { // enough for the fast path
			for _, out := range []fixedFlow{kept, paused, logs} {
				w.passes(out, out.server.addr(), old[i])
			}
			w.passes(call, netip.AddrPortFrom(old[i], callUDPPort), old[i])
		}

		w.must(w.Manifests.WriteRoute("payments", poolSpec(next, callbacks)))
		w.awaitVIPsOfRoute(next)
		w.seenEventually(selected(2), f.partner, next[i], old[i])
		forget(2, "-f", family, "--sport", port(paused.client))
		w.passes(paused, paused.server.addr(), next[i])
		forget(1, "-f", family, "--sport", port(logs.client))
		w.passes(logs, logs.server.addr(), next[i])
		forget(1, "-f", family, "--sport", port(call.client))
		w.passes(call, netip.AddrPortFrom(next[i], callUDPPort), next[i])
		w.passes(kept, kept.server.addr(), old[i])
	}
	w.noLeak()
}

// awaitVIPsOfRoute waits until the first node's gateway and the second node's agent have the VIPs.
func (w *world) awaitVIPsOfRoute(vips []netip.Addr) {
	w.t.Helper()
	for role, node := range map[lab.Role]int{lab.Gateway: 1, lab.Agent: 2} {
		w.await(func() error {
			if r := w.status(role, node).Routes[0]; !slices.Equal(r.VIPs, vips) {
				return fmt.Errorf("the %s has %v", role, r.VIPs)
			}
			return nil
		})
	}
}
