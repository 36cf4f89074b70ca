package trace

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// Question identifies the packet that `sallyport trace` follows from a pod to a partner.
type Question struct {
	Namespace string         `json:"namespace"`
	Pod       string         `json:"pod"`
	Packet    cluster.Packet `json:"-"`
	// Host is the destination's hostname, if the user gave one. Packet then has one of its addresses.
	Host string `json:"-"`
	// From is the external client's address, when an inbound connection to a VIP is traced. Pod is then empty.
	From netip.Addr `json:"-"`
}

// Source returns the pod's address, if the user has named the pod by its address. Pod then has that address, and Namespace is
// empty. Otherwise Source returns the zero Addr.
func (q Question) Source() (addr netip.Addr) {
	if q.Namespace == "" {
		addr, _ = netip.ParseAddr(q.Pod)
	}
	return addr
}

// name returns the pod's NAMESPACE/NAME, or its address.
func (q Question) name() string { return strings.TrimPrefix(q.Namespace+"/"+q.Pod, "/") }

// Destination parses "203.0.113.9:443", "[2001:db8::9]:443" or, for another protocol than TCP, "203.0.113.9:53/udp".
// An IPv6 address may be written in any of its forms.
func Destination(text string) (cluster.Packet, error) {
	at, name, named := strings.Cut(text, "/")
	protocol, known := map[string]cluster.Protocol{"tcp": cluster.TCP, "udp": cluster.UDP, "sctp": cluster.SCTP}[name]
	if !named {
		protocol, known = cluster.TCP, true
	}
	to, err := netip.ParseAddrPort(at)
	isUsable := to.Port() != 0 && to.Addr().Zone() == ""
	if err != nil || !known || !isUsable {
		return cluster.Packet{}, fmt.Errorf("destination %s: give ADDRESS:PORT, [IPV6ADDRESS]:PORT, HOSTNAME:PORT, or one of them with /udp", text)
	}
	return cluster.Packet{Dst: to.Addr().Unmap(), Protocol: protocol, Port: to.Port()}, nil
}

// Host splits "api.partner.example:443" into the hostname and the rest, from the colon on. It reports false if the text does
// not begin with a hostname, as when it has an IP address.
func Host(text string) (name, rest string, is bool) {
	name, rest, is = strings.Cut(text, ":")
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	_, err := netip.ParseAddr(name)
	isHostname := err != nil && !strings.ContainsAny(name, "[]/ ") && strings.Contains(name, ".")
	return name, ":" + rest, is && isHostname
}

// PodName parses "POD", "NAMESPACE/POD", "POD.NAMESPACE" or an address. It splits at the last dot, because a pod's name may
// have dots and a namespace's may not.
func PodName(text, namespace string) (q Question, err error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return Question{Pod: addr.Unmap().WithZone("").String()}, nil
	}
	q = Question{Namespace: namespace, Pod: text}
	if namespace, pod, has := strings.Cut(text, "/"); has {
		q = Question{Namespace: namespace, Pod: pod}
	} else if i := strings.LastIndexByte(text, '.'); i >= 0 {
		q.Pod, q.Namespace = text[:i], text[i+1:]
	}
	if q.Pod == "" || q.Namespace == "" || strings.Contains(q.Pod, "/") {
		return q, fmt.Errorf("pod %q: give POD.NAMESPACE or NAMESPACE/POD", text)
	}
	return q, nil
}

// Verdict of a Step.
type Verdict string

// Verdicts.
const (
	OK      Verdict = "ok"
	Wrong   Verdict = "wrong"
	Unknown Verdict = "unknown" // the step could not be checked
	Note    Verdict = "note"    // worth knowing, not wrong
)

// Steps are the names of all steps, in the order of the path.
var Steps = []string{
	"pod", "agent", "agent's view", "selection", "access", "destination", "BPF programs", "sets", "rules", "ip rule", "tunnel", "table", "route", "kernel",
	"gateway", "holder", "mtu", "admission", "gateway's rules", "limits", "SNAT", "address", "way out", "reply rule", "gateway's tunnel", "reply route", "reply",
	"impaired", "connections", probeStep,
}

// probeStep is the last step, and runs only on request.
const probeStep = "probe"

// Step is one decision of the path.
type Step struct {
	Name     string  `json:"name"`
	Where    string  `json:"where,omitempty"` // the node, or the API
	Verdict  Verdict `json:"verdict"`
	Found    string  `json:"found"`
	Expected string  `json:"expected,omitempty"`
	Cure     string  `json:"cure,omitempty"` // how to fix it
}

// Report is the result of a trace. Walk, which checks the steps one after another, returns it.
type Report struct {
	Pod         string `json:"pod"`            // namespace/name
	From        string `json:"from,omitempty"` // the external client of an inbound connection; Pod is then empty
	Destination string `json:"destination"`
	Steps       []Step `json:"steps"`
	// FirstWrong is the number, from 1, of the first step that is wrong; 0: none is.
	FirstWrong int `json:"first"`
	// Complete is false if any step's verdict is Unknown.
	Complete bool `json:"asked"`
	// Host is the hostname that was traced, and Address the one of its addresses that the steps are about.
	Host    string     `json:"host,omitempty"`
	Address netip.Addr `json:"address,omitzero"`
	// WhyUnproven says what is missing for proof that the path works. It is "" if a working connection was seen, or a step is
	// wrong.
	WhyUnproven string `json:"unseen,omitempty"`
}

// Unchecked returns the names of the steps that could not be checked. Those are the steps whose verdict is Unknown. If the trace
// ended at such a step, they are also all later steps, which never ran.
func (r Report) Unchecked() (names []string) {
	// all has the names of all possible steps, except the probe. If the trace ended at an Unknown step, ended becomes that step's
	// index in all.
	ended, all := -1, Steps[:len(Steps)-1]
	var probe []string
	if r.From != "" {
		all = CallSteps // the steps of an inbound connection
	}
	for _, s := range r.Steps {
		if s.Name == probeStep {
			if s.Verdict == Unknown {
				probe = []string{probeStep}
			}
			continue
		}
		ended = -1
		if s.Verdict == Unknown {
			names, ended = append(names, s.Name), slices.Index(all, s.Name)
		}
	}
	if ended >= 0 {
		names = append(names, all[ended+1:]...)
	}
	return append(names, probe...)
}

func reportOf(q Question, steps []Step) Report {
	r := Report{Pod: q.name(), Destination: q.Packet.String(), Steps: steps, Complete: true}
	if q.Host != "" {
		r.Host = q.Host
		r.Address = q.Packet.Dst
	}
	if q.From.IsValid() {
		r.Pod, r.From = "", q.From.String()
	}
	for i, s := range steps {
		if s.Verdict == Wrong && r.FirstWrong == 0 {
			r.FirstWrong = i + 1
		}
		r.Complete = r.Complete && s.Verdict != Unknown
	}
	return r
}
