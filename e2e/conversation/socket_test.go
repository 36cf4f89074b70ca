package conversation

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// inherit keeps a copy of the server's socket, as a child process does between fork and exec.
type inherit struct{ t *testing.T }

func (i inherit) run(s *session) error {
	fd, err := unix.Dup(s.ends[Server].fd)
	i.t.Cleanup(func() { unix.Close(fd) })
	return err
}

func TestACopyOfAClosedSocketTakesNoDatagram(t *testing.T) {
	var clock Clock
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(time.Millisecond) {
			clock.ticks.Add(1)
		}
	}()
	path := loopback(t)
	run := func(between Step) Transcript {
		return Run(Conversation{UDP: true, SourcePort: path.Dial.Port(), Steps: []Step{Begin{}, between, Begin{}}}, path, &clock, Change{})
	}
	if err := Compare(run(SetTOS{}), run(inherit{t}), nil); err != nil {
		t.Error(err)
	}
}
