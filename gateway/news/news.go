// Package news carries the facts that a gateway tells the others outside the election, such as its failing partners.
//
// Each ack to a memberlist probe has a payload, the "advert". It has three parts: the gateway's blocks (CIDRs of further egress
// IPs), a zero byte, and the news in CBOR. So the news need no packet of their own, and arrive within a few seconds.
package news

import (
	"net/netip"
	"slices"
	"sync"

	"github.com/fxamacker/cbor/v2"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
)

// News of one gateway. It is zero until that gateway has answered a probe.
type News struct {
	// Keys are the fingerprints of the keys in the gossip key file, and Encrypts is the fingerprint of the key that encrypts.
	Keys     []string `cbor:"1,keyasint,omitempty"`
	Encrypts string   `cbor:"2,keyasint,omitempty"`
	// Failing are as many of the failing partners as fit. The first FailingAsHolder are those of the VIPs that the gateway holds.
	Failing         []Failing `cbor:"3,keyasint,omitempty"`
	FailingAsHolder int       `cbor:"4,keyasint,omitempty"`
	// NoVerdicts is true after a start, until Failing is valid.
	NoVerdicts bool `cbor:"5,keyasint,omitempty"`
	// Conflicts are the VIPs that the gateway has found on another host, or in other software.
	Conflicts []Conflict `cbor:"6,keyasint,omitempty"`
}

// Conflict is a gateway's problem with an address that someone else has.
type Conflict struct {
	_    struct{} `cbor:",toarray"`
	Code cluster.Code
	Addr netip.Addr
	// Message is "" if it did not fit.
	Message string
}

// shortened returns the news without their least important part, and false if no part can go. The messages go first, from the
// last one on. Failing partners go before conflicts, because Lacking tells of them.
func (n News) shortened() (News, bool) {
	for i, c := range slices.Backward(n.Conflicts) {
		if c.Message != "" {
			n.Conflicts = slices.Clone(n.Conflicts)
			n.Conflicts[i].Message = ""
			return n, true
		}
	}
	switch {
	case len(n.Failing) > 0:
		n.Failing = n.Failing[:len(n.Failing)*3/4]
	case len(n.Conflicts) > 0:
		n.Conflicts = n.Conflicts[:len(n.Conflicts)*3/4]
	default:
		return n, false
	}
	return n, true
}

// Lacking returns how many failing partners of the held VIPs did not fit.
func (n News) Lacking() int { return max(0, n.FailingAsHolder-len(n.Failing)) }

// Failing is a partner (To) that has stopped answering the connections of a route.
type Failing struct {
	_      struct{}   `cbor:",toarray"`
	Route  uint16     // the route's ID
	Source netip.Addr // the egress IP that the partner sees
	To     netip.AddrPort
	// Answered is the Unix time of the last answer, or 0 if none is known.
	Answered int64
}

// maxAdvertBytes leaves room in a datagram for memberlist's headers.
const maxAdvertBytes = 1100

// Board publishes this gateway's news.
type Board struct {
	blocks  []byte
	publish func(advert []byte)

	mu        sync.Mutex
	own       News
	published News
}

// NewBoard returns a Board that has published nothing yet. publish receives the encoded blocks and news.
func NewBoard(blocks cluster.Blocks, publish func(advert []byte)) *Board {
	return &Board{blocks: blocks.Encode(), publish: publish}
}

// Edit changes the news and publishes it, as far as they fit.
func (b *Board) Edit(change func(*News)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.own)
	for n := b.own; ; {
		encoded, _ := cbor.Marshal(n) // all its types can be encoded
		advert := slices.Concat(b.blocks, []byte{0}, encoded)
		shorter, canShorten := n.shortened()
		if len(advert) <= maxAdvertBytes || !canShorten {
			b.published = n
			b.publish(advert)
			return
		}
		n = shorter
	}
}

// Published returns the news as the other gateways get them.
func (b *Board) Published() News {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.published
}

// Of returns the news of another gateway.
func Of(m gossip.Member) (n News) {
	advert := []byte(m.Advert)
	// Skip the blocks, whose length is found by decoding and encoding them again. rest begins with the zero byte.
	if rest := advert[len(cluster.DecodeBlocks(advert).Encode()):]; len(rest) > 1 && cbor.Unmarshal(rest[1:], &n) != nil {
		return News{}
	}
	return n
}
