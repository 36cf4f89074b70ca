package wire

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/election"
)

// entry is an election.Entry on the wire. A member rejects a message with a key that it does not know, so the kinds of entry
// share the last three keys:
//
//	Kind            Duration         Number  Text
//	Heartbeat       Uptime           Digest  Reach, as in reachTexts
//	Grant, Ack      Extension        For
//	Refuse          Wait             For     Objector
//	Release                                  Successor
//	Offer           Health, packed
//	Accept          Health, packed   For
//	PreVoteGranted                   For
type entry struct {
	Kind     election.Kind `cbor:"1,keyasint"`
	VIP      string        `cbor:"2,keyasint"`
	Term     uint64        `cbor:"3,keyasint"`
	Sent     time.Duration `cbor:"4,keyasint,omitempty"`
	Duration time.Duration `cbor:"5,keyasint,omitempty"`
	Number   uint64        `cbor:"6,keyasint,omitempty"`
	Text     string        `cbor:"7,keyasint,omitempty"`
}

var reachTexts = [...]string{
	election.Unannounced: "-", election.Announced: "", election.Answered: "+", election.UnknownReach: "?",
}

func reachOf(text string) election.Reach {
	if i := slices.Index(reachTexts[:], text); i >= 0 {
		return election.Reach(i)
	}
	return election.UnknownReach
}

func packEntry(e election.Entry) entry {
	packed := entry{Kind: e.Kind, VIP: e.VIP, Term: e.Term, Sent: e.Sent, Number: e.For}
	switch e.Kind {
	case election.Heartbeat:
		packed.Duration = e.Uptime
		packed.Number = e.Digest
		packed.Text = reachTexts[min(e.Reach, election.UnknownReach)]
	case election.Grant, election.Ack:
		packed.Duration = e.Extension
	case election.Refuse:
		packed.Duration = e.Wait
		packed.Text = e.Objector
	case election.Release:
		packed.Text = e.Successor
	case election.Offer, election.Accept:
		packed.Duration = packHealth(e.Health)
	}
	return packed
}

func (packed entry) unpack() election.Entry {
	e := election.Entry{Kind: packed.Kind, VIP: packed.VIP, Term: packed.Term, Sent: packed.Sent}
	if e.Kind != election.Heartbeat {
		e.For = packed.Number
	}
	switch e.Kind {
	case election.Heartbeat:
		e.Uptime = packed.Duration
		e.Digest = packed.Number
		e.Reach = reachOf(packed.Text)
	case election.Grant, election.Ack:
		e.Extension = packed.Duration
	case election.Refuse:
		e.Wait = packed.Duration
		e.Objector = packed.Text
	case election.Release:
		e.Successor = packed.Text
	case election.Offer, election.Accept:
		e.Health = unpackHealth(packed.Duration)
	}
	return e
}

func (packed entry) isValid() bool {
	numbersFit := packed.Term <= election.MaxTerm && packed.Sent >= 0 && packed.Duration >= 0
	textsFit := isName(packed.VIP) && len(packed.Text) <= election.MaxName
	return packed.Kind.Known() && numbersFit && textsFit
}
