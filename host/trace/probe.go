package trace

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// This file has the last step of `sallyport trace --probe`, which opens real connections from the pod. It checks that they
// succeed, and that the server sees the VIP as their source. The server reports that source if it runs `sallyport reflect`.
// Otherwise the user can name an "echo service" with --echo-url: a web service that answers with its client's address.
//
// Each method of walk checks the collected Facts, and adds steps to the report. The arguments of w.add are a verdict, what was
// found, what was expected, and the fix.

// probe evaluates the pod's real test connections: that to the destination, and then that to the echo service.
func (w *walk) probe() {
	p := w.Probe
	if p == nil {
		return
	}
	w.beginStep(probeStep, "outside")
	var vip netip.Addr
	if w.Agent != nil {
		vip = w.Agent.View.EgressIP() // the source that the server should see; zero if no route applies
	}
	// p.Address is what the pod resolved the hostname to. If it is missing although the pod connected, the probe's image is old.
	if p.Connected && w.Question.Host != "" && !p.Address.IsValid() {
		w.add(Note, "the probe's image does not report which address the pod dialled",
			w.Question.Packet.Dst.String(), "give the current release with --probe-image, or trace an IP address")
	}
	switch {
	case !p.Connected:
		w.reportFailedProbe(*p, vip)
	case p.Error != "": // the server accepted the connection, and then refused to serve it
		fix := "check that the partner's server allows " + sourceText(vip)
		w.add(Note, "the pod connected, but "+p.Error, "a server that waits for a request", fix)
	case p.SeenSource.IsValid():
		w.checkSeenSource("the server", p.SeenSource, vip)
	case w.Echo != nil:
		w.ok("the pod connected to the destination")
	default:
		w.add(Note, "the pod connected, but the destination does not report the source address", sourceText(vip),
			"probe a host that runs sallyport reflect, or give --echo-url with a service that the route matches too")
	}
	if w.Echo != nil {
		w.checkEcho(*w.Echo, vip)
	}
}

// reportFailedProbe adds the step for a probe that could not connect.
func (w *walk) reportFailedProbe(p Probe, vip netip.Addr) {
	found := "the pod's connection failed: " + p.Error
	fixFirewall := "check that the partner, and any firewall on the path, allows " + sourceText(vip)
	switch protocol := w.Question.Packet.Protocol; {
	case protocol == cluster.SCTP:
		w.add(Unknown, "the probe cannot open SCTP associations",
			"a connection", "let the application connect, and trace without --probe")
	case w.Question.Host != "" && !p.Address.IsValid():
		w.add(Wrong, found, "a connection", "check that the pod can resolve "+w.Question.Host+w.ifPlainHosts("; with --netns /proc/PID/ns/net, the probe uses the resolver files of that process"))
	case protocol == cluster.UDP && strings.HasSuffix(p.Error, "i/o timeout"): // most servers ignore the probe's datagram
		w.add(Unknown, "the probe's datagram got no answer", "an answer, if the destination runs sallyport reflect",
			"for another server, let the application send, and trace without --probe; otherwise "+fixFirewall)
	default:
		w.add(Wrong, found, "a connection", "see the steps above; if they pass, "+fixFirewall)
	}
}

// checkEcho evaluates the request to the echo service. That service is not the partner, so its own faults are only notes. The
// source that it saw (e.SeenSource) counts only if the pod reaches it through the same VIP as the destination.
func (w *walk) checkEcho(e Echo, vip netip.Addr) {
	const fixService = "give --echo-url a service that answers with its client's address"
	// e.EgressIP is the source that the service should see, according to the pod's EgressRoutes. An answer with several addresses
	// sets e.PossibleSources instead of e.SeenSource. If e.EgressIP is among them, assume that the service saw that one.
	if e.ReportsSource(e.EgressIP) {
		e.SeenSource = e.EgressIP
	}
	saw := fmt.Sprintf("the echo service at %s saw %s, which does not count", e.Address.Addr(), e.SeenSource)
	fixRoute := "add " + e.Address.Addr().String() + " to the route's destinations for this test, or probe a host of the route that runs sallyport reflect"
	expectsVIP := vip.IsValid() && e.EgressIP == vip
	switch {
	case !e.Connected || e.Error != "":
		w.add(Note, "the request to the echo service failed: "+e.Error, "an answer", fixService)
	case !e.SeenSource.IsValid() && len(e.PossibleSources) > 0 && expectsVIP:
		w.add(Note, fmt.Sprintf("the echo service's answer has the addresses %v, but not the VIP", e.PossibleSources), vip.String(),
			"look for another NAT between the gateway and the service, or give --echo-url a service that answers with only its client's address")
	case !e.SeenSource.IsValid() && len(e.PossibleSources) > 0:
		otherVIP := fmt.Sprintf("the echo service at %s does not count: the pod's routes do not give it the same VIP",
			e.Address.Addr())
		w.add(Note, otherVIP, sourceText(vip), fixRoute)
	case !e.SeenSource.IsValid():
		w.add(Note, "the echo service's answer has no address", "an address", fixService)
	case !e.Address.IsValid():
		unreported := fmt.Sprintf("the echo service saw %s, but the probe's image does not report the service's address",
			e.SeenSource)
		w.add(Note, unreported, sourceText(vip), "give the current release with --probe-image")
	case !vip.IsValid():
		w.add(Note, saw, "", "")
	case !e.EgressIP.IsValid():
		w.add(Note, saw+": no route of the pod matches that service", "a service with VIP "+vip.String(), fixRoute)
	case e.EgressIP != vip:
		w.add(Note, saw+": its route has VIP "+e.EgressIP.String(), "a service with VIP "+vip.String(), fixRoute)
	default:
		w.checkSeenSource("the echo service", e.SeenSource, vip)
	}
}

// checkSeenSource compares the source address that a server saw with the VIP.
func (w *walk) checkSeenSource(server string, seen, vip netip.Addr) {
	found := server + " saw " + seen.String()
	const cure = "see the steps above; if they pass, look for another NAT between the gateway and the destination"
	wrongBefore := slices.ContainsFunc(w.steps, func(s Step) bool { return s.Verdict == Wrong })
	switch {
	case !vip.IsValid():
		w.add(Note, found, "", "")
	case seen == vip:
		w.ok("%s, the VIP", found)
	case !private(vip):
		w.add(Wrong, found, vip.String(), cure)
	// The VIP is private, and the server saw a public address. If all else works, a NAT at the site is the likely cause.
	case !private(seen) && w.sawWorkingConnection && !wrongBefore:
		explained := fmt.Sprintf("%s, and the holder SNATs to the private VIP %s: a NAT at the site explains that", found, vip)
		w.add(Note, explained, "the public address that the site's NAT gives the VIP",
			fmt.Sprintf("check that the NAT always maps %s, and no other host, to %s, and give the partner that address", vip, seen))
	default:
		w.add(Wrong, found, vip.String(), cure+": the VIP is private, so a NAT at the site would explain it, and is no fault if the partner expects "+seen.String())
	}
}

// sharedSpace is the range of carrier-grade NAT (RFC 6598).
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

func private(addr netip.Addr) bool { return addr.IsPrivate() || sharedSpace.Contains(addr) }

func sourceText(vip netip.Addr) string {
	if !vip.IsValid() {
		return "the pod's source address"
	}
	return vip.String()
}
