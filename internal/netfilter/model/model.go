// Package model follows the first packet of a connection through a netfilter.Table, for tests. It knows only the matches that
// such a packet can meet, and panics at any other, so that a test cannot overlook a rule. It also lists a table for
// golden files.
package model

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Packet is the first packet of a forwarded connection. It has no marks, and is not for a local address.
type Packet struct {
	Src, Dst    netip.Addr
	Dialled     netip.Addr // the destination before DNAT; zero without DNAT
	Protocol    uint8
	Port        uint16
	In          string // the input interface
	Masqueraded bool   // by the time it reaches postrouting
}

// Verdict is what a table does to a packet.
type Verdict string

// The verdicts.
const (
	Passed  Verdict = "passed"
	Marked  Verdict = "marked" // for the tunnel, or to be rejected for lack of a VIP
	Stopped Verdict = "stopped"
)

// Follow passes the packet through the table's chains at the hooks, in that order.
func Follow(t nf.Table, p Packet, hooks ...nf.Hook) Verdict {
	for _, hook := range hooks {
		w := walk{Table: t, Packet: p, afterSNAT: hook == nf.BeforeQueue && p.Masqueraded}
		for _, c := range t.Chains {
			if c.Hook != hook {
				continue
			}
			if verdict := w.chain(c.Name); verdict != Passed && verdict != "" {
				return verdict
			}
		}
	}
	return Passed
}

type walk struct {
	nf.Table
	Packet
	afterSNAT bool
}

// source returns the source address that a rule sees. The node's own address is in no set, so the zero Addr stands for it.
func (w walk) source(beforeSNAT bool) netip.Addr {
	if w.afterSNAT && !beforeSNAT {
		return netip.Addr{}
	}
	return w.Src
}

// chain returns "" if the packet continues in the calling chain.
func (w walk) chain(name string) Verdict {
	for _, r := range w.Chains[slices.IndexFunc(w.Chains, func(c nf.Chain) bool { return c.Name == name })].Rules {
		if !w.matches(r.Match) {
			continue
		}
		switch a := r.Action.(type) {
		case nil, nf.Remember:
		case nf.Return:
			return ""
		case nf.Accept:
			return Passed
		case nf.Drop, nf.Reject, nf.Reset:
			return Stopped
		case nf.SetMark:
			return Marked
		case nf.Goto:
			return w.chain(a.Chain)
		case nf.Jump:
			if verdict := w.chain(a.Chain); verdict != "" {
				return verdict
			}
		case nf.Classify:
			if value := w.classify(a.By); value != 0 {
				return w.chain(a.To[value])
			}
		default:
			panic(fmt.Sprintf("chain %s: the model lacks the action %T", name, a))
		}
	}
	return ""
}

func (w walk) matches(m nf.Match) bool {
	inSet := func(name string, addr netip.Addr) bool {
		return slices.Contains(w.Sets[slices.IndexFunc(w.Sets, func(s nf.Set) bool { return s.Name == name })].Addrs, addr)
	}
	src := w.source(m.BeforeSNAT)
	hasProtocol := func(name string) bool { return nf.ProtocolNumbers[name] == w.Protocol }
	if slices.Contains([]bool{
		m.In != "" && m.In != w.In, m.NotIn != "" && m.NotIn == w.In, m.Out != "", m.DstLocal, m.WrongInterface,
		m.State != "" && m.State != nf.New, m.Direction == nf.Reply, m.SrcPorts != nf.Ports{},
		m.NotMark != nil, m.NotConnMark != nil, m.ConnMarkIn != nil, m.Mark != nil && m.Mark.Value != 0,
		m.DNATed && !w.Dialled.IsValid(), m.SNATed && !w.afterSNAT,
		m.SrcNet.IsValid() && !m.SrcNet.Contains(src), m.SrcSet != "" && !inSet(m.SrcSet, src), m.NotSrcSet != "" && inSet(m.NotSrcSet, src),
		m.Dst.IsValid() && m.Dst != w.Dst, m.DstNet.IsValid() && !m.DstNet.Contains(w.Dst),
		m.Protocol != nil && !slices.ContainsFunc(m.Protocol, hasProtocol), m.DstPort != 0 && m.DstPort != w.Port,
	}, true) {
		return false
	}
	modelled := nf.Match{
		In: m.In, NotIn: m.NotIn, NotOut: m.NotOut, Received: m.Received, HostZone: m.HostZone, State: m.State, Direction: m.Direction,
		Mark: m.Mark, DNATed: m.DNATed, SNATed: m.SNATed, BeforeSNAT: m.BeforeSNAT,
		SrcNet: m.SrcNet, SrcSet: m.SrcSet, NotSrcSet: m.NotSrcSet,
		Dst: m.Dst, DstNet: m.DstNet, Protocol: m.Protocol, DstPort: m.DstPort,
	}
	if !reflect.DeepEqual(m, modelled) {
		panic(fmt.Sprintf("the model lacks a part of the match %s", m))
	}
	return true
}

// classify returns the value that the classifier has for the packet, or 0.
func (w walk) classify(name string) uint32 {
	c := w.Classifiers[slices.IndexFunc(w.Classifiers, func(c nf.Classifier) bool { return c.Name == name })]
	p := w.Packet
	if c.BeforeDNAT && p.Dialled.IsValid() {
		p.Dst = p.Dialled
	}
	if slices.ContainsFunc(c.Except, func(e netip.Prefix) bool { return e.Contains(p.Dst) }) {
		return 0
	}
	i := slices.IndexFunc(c.Sources, func(s nf.Source) bool { return s.Addr == w.source(c.BeforeSNAT) })
	if i < 0 {
		return ValueOf(c.DefaultTargets, p)
	}
	value := ValueOf(c.Classes[c.Sources[i].Class], p)
	if second := c.Sources[i].Fallback; value == 0 && second > 0 {
		return ValueOf(c.Classes[second-1], p)
	}
	return value
}

// ValueOf returns the value of the target that wins for the packet, or 0.
func ValueOf(targets []nf.Target, p Packet) uint32 {
	for _, b := range nf.Flatten(targets) {
		if b.HasAddr(p.Dst) && b.HasPort(p.Protocol, p.Port) {
			return b.Value
		}
	}
	return 0
}
