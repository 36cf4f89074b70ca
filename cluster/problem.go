package cluster

import (
	"net/netip"
	"strconv"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
)

// Problem is something that keeps part of the configuration from taking effect. It names the object and the remedy. The
// rest of the configuration still applies. ProblemKind.On makes one.
type Problem struct {
	Object  Object `json:"object"`
	File    string `json:"file,omitempty"`
	Line    int    `json:"line,omitempty"` // in File, from 1; 0: not known
	Field   string `json:"field,omitempty"`
	Code    Code   `json:"code,omitempty"`
	Reason  Reason `json:"reason"`
	Message string `json:"message"`       // what is wrong and what to do about it
	Fix     string `json:"fix,omitempty"` // the end of Message that says what to do; set only by WithFix
	Effect  Effect `json:"effect,omitempty"`
	// Repeat marks a copy of a VIP's Problem that is made only for the conditions of one route. A status omits the copy.
	Repeat bool `json:"-"`
	// Note marks a Problem that may be a false alarm, because `sallyport check` had to assume something. check prints it, but
	// does not fail. Agents and gateways never set it.
	Note bool `json:"-"`
	// Harm says which VIPs' traffic the Problem harms on the gateway that reports it, so that a healthier gateway can be
	// preferred as their holder. An agent ignores it.
	Harm Harm `json:"-"`
}

// In returns the problem with its place in a file. Line 0 stands for the whole file.
func (p Problem) In(file string, line int) Problem {
	p.File = file
	p.Line = line
	return p
}

// AsNote returns the problem with Note set as given.
func (p Problem) AsNote(note bool) Problem {
	p.Note = note
	return p
}

// WithFix returns the problem with the fix added to its message. `sallyport doctor` prints that part on a line of its own.
func (p Problem) WithFix(fix string) Problem {
	p.Message += ": " + fix
	p.Fix = fix
	return p
}

// Harming limits the harm of the problem's fault to one VIP.
func (p Problem) Harming(vip netip.Addr) Problem { return p.harming(p.Harm.Fault.Of(vip).To) }

// HarmingFamily limits the harm of the problem's fault to the VIPs of one address family.
func (p Problem) HarmingFamily(family inet.Family) Problem {
	return p.harming(p.Harm.Fault.OfFamily(family).To)
}

func (p Problem) harming(vips netip.Prefix) Problem {
	if p.Harm.Fault != 0 {
		p.Harm.To = vips
	}
	return p
}

// Found returns the message without Fix.
func (p Problem) Found() string { return strings.TrimSuffix(p.Message, ": "+p.Fix) }

// String is the problem on one line: file, object and field, then the message.
func (p Problem) String() string { return p.Subject() + ": " + p.Message }

// Subject is the problem's file, object and field.
func (p Problem) Subject() string {
	s := p.Object.String()
	at := p.File
	if p.Line > 0 {
		at += ":" + strconv.Itoa(p.Line)
	}
	switch {
	case p.File == s && p.File != "":
		s = at
	case p.File != "":
		s = at + ": " + s
	}
	if p.Field != "" {
		s += ": " + p.Field
	}
	return s
}
