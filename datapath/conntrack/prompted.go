package conntrack

import "slices"

// A prompt is a packet that makes a pod send an ACK on an idle connection (package prompt). The pod answers each prompt with
// the same ACK, and the partner does not reply. Every conntrack on the path takes the third such ACK for a retransmission, and
// cuts the timeout from days to minutes (nf_conntrack_tcp_max_retrans). That includes the partner's firewall, whose timeout
// Sallyport cannot restore. So a connection gets at most two prompts until its partner has sent again.
//
// The count is kept in the conntrack entry on the pod's node, and so outlives the agent. It uses two bits of the entry's
// per-direction TCP flags. The kernel defines flags with these values (include/uapi/linux/netfilter/nf_conntrack_tcp.h), but
// stores those only in the separate field last_flags, so the two bits are free.
//
// The kernel's flag MAXACK_SET shows whether the partner has sent since the last prompt. CountPrompts clears the flag, and
// conntrack sets it again in the reply direction at the partner's next packet.
const (
	promptedOnce  = 0x40
	promptedTwice = 0x80

	promptFlags = promptedOnce | promptedTwice
)

// prompts returns the flag for the number of prompts since the partner's last packet, or 0.
func (e *Entry) prompts() uint8 {
	if e.replyAcked { // MAXACK_SET is back, so the partner has sent since the last prompt
		return 0
	}
	return e.tcpFlags & promptFlags
}

// Promptable reports whether the connection of an entry from a Dump is open and can take another prompt without harm.
func (e *Entry) Promptable() bool { return e.Open() && e.prompts() != promptedTwice }

// withOneMorePrompt returns the change of the entry's flags that counts one more prompt. maxAckSet is in the change's mask but
// not in its value, so that flag is cleared.
func (e *Entry) withOneMorePrompt() Entry {
	change := flagChange{promptedTwice, promptFlags | maxAckSet}
	if e.prompts() == 0 {
		change.value = promptedOnce
	}
	return Entry{Original: e.Original, Zone: e.Zone, change: change}
}

// CountPrompts records one more prompt in each of the entries, which come from a Dump. An entry that the kernel no longer has is
// no error.
func CountPrompts(entries []Entry) error {
	changed := make([]Entry, 0, min(len(entries), chunkLen))
	for chunk := range slices.Chunk(entries, chunkLen) { // a copy of all entries could take tens of MB
		changed = changed[:0]
		for i := range chunk {
			changed = append(changed, chunk[i].withOneMorePrompt())
		}
		if err := correct(changed); err != nil {
			return err
		}
	}
	return nil
}
