package netfilter

// Writes lists the mark bits and conntrack zones that one chain of another program writes. They may clash with ours.
type Writes struct {
	// Where names the chain for a reader, such as "nftables table ip nat, chain KUBE-MARK-MASQ".
	Where string
	// Mark and ConnMark have the bits of the fwmark and of the ct mark that the chain's rules may change. The
	// iptables targets that copy one mark to the other count for Mark.
	Mark, ConnMark uint32
	Zones          []uint16 // the conntrack zones that the rules put packets in
	// SuppressesNewEvents means that a rule suppresses the conntrack events of new connections.
	SuppressesNewEvents bool
}

// IsEmpty reports whether the chain writes nothing.
func (w Writes) IsEmpty() bool {
	return w.Mark|w.ConnMark == 0 && len(w.Zones) == 0 && !w.SuppressesNewEvents
}

// MarkWrite has the values that a rule can give to the bits of the fwmark.
type MarkWrite struct {
	Changes uint32 // the bits that may change
	MaySet  uint32 // those that may become 1
	Sets    uint32 // the bits that are certainly 1 afterwards
}

// XMark returns what iptables' option --set-xmark value/mask writes: it clears the bits of mask, and then flips those of value.
func XMark(value, mask uint32) MarkWrite {
	return MarkWrite{Changes: value | mask, MaySet: value, Sets: value & mask}
}

// AnyValue returns the write of a rule that can give any value to the bits.
func AnyValue(bits uint32) MarkWrite { return MarkWrite{Changes: bits, MaySet: bits} }

// Add adds a write of the same chain to w. It leaves out a write that sets one of notOurs, the bits that are 0 in each of our
// fwmarks. Whatever such a rule does to the other bits, its result cannot be mistaken for one of ours.
func (w *MarkWrite) Add(rule MarkWrite, notOurs uint32) {
	if rule.Sets&notOurs == 0 {
		w.Changes |= rule.Changes
		w.MaySet |= rule.MaySet
	}
}

// Callers has, for each chain, the chains that jump to it.
type Callers[Chain comparable] map[Chain][]Chain

// OnlyBelow reports whether a packet reaches the chain only from base chains that isBase accepts.
func (c Callers[Chain]) OnlyBelow(chain Chain, isBase func(Chain) bool) bool {
	seen := map[Chain]bool{chain: true}
	for todo := []Chain{chain}; len(todo) > 0; todo = todo[1:] {
		if len(c[todo[0]]) == 0 && !isBase(todo[0]) {
			return false
		}
		for _, caller := range c[todo[0]] {
			if !seen[caller] {
				seen[caller] = true
				todo = append(todo, caller)
			}
		}
	}
	return true
}
