package conntrack

import (
	"testing"
	"time"
)

func TestAConnectionTakesTwoPromptsUntilItsPartnerSends(t *testing.T) {
	apply := func(e *Entry, c Entry) {
		e.tcpFlags = e.tcpFlags&^c.change.mask | c.change.value
		e.replyAcked = e.replyAcked && c.change.mask&maxAckSet == 0
	}
	for what, flags := range map[string]uint8{"strict": 0, "liberal": liberal.value} {
		e := Entry{TCPState: TCPEstablished, Status: SeenReply, Timeout: time.Hour, tcpFlags: flags}
		refresh := func() {
			c, _ := defaultTimeouts().correctionFor(&e, 0)
			apply(&e, c)
		}
		for range 3 {
			e.tcpFlags |= maxAckSet // the partner sends
			e.replyAcked = true
			refresh()
			prompts := 0
			for ; e.Promptable() && prompts < 10; prompts++ {
				apply(&e, e.withOneMorePrompt())
				e.tcpFlags |= maxAckSet // the pod answers
				refresh()
			}
			if prompts != 2 {
				t.Errorf("a %s entry takes %d prompts, want 2", what, prompts)
			}
		}
	}
}
