package layer2

import "testing"

func TestOnlyAnExchangeIsProgress(t *testing.T) {
	watched := TCPProgress{}
	for _, step := range []struct {
		name     string
		seq, ack uint32
		progress bool
	}{
		{"the first segment", 1000, 1<<32 - 1, false},
		{"a retransmission", 1000, 1<<32 - 1, false},
		{"a keepalive", 999, 1<<32 - 1, false},
		{"an initial window", 15600, 1<<32 - 1, false},
		{"a download", 70000, 1<<32 - 1, true},
		{"an acknowledgement that wraps", 70000, 5, true},
		{"an old acknowledgement", 70000, 1, false},
	} {
		if got := watched.Advances(Acknowledgement{Seq: step.seq, Ack: step.ack}); got != step.progress {
			t.Errorf("%s: progress is %t", step.name, got)
		}
	}
}
