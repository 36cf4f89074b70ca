package conversation

import (
	"fmt"
	"slices"
	"time"
)

// The steps in this file are for both protocols.

// say delivers one message: a datagram, or bytes of the stream. A side that has half-closed says nothing.
func (s *session) say(from Side, size int) error {
	if s.UDP {
		_, err := s.datagram(from, size)
		return err
	}
	if s.ends[from].shut {
		return nil
	}
	if err := s.write(from, int64(size), size); err != nil {
		return err
	}
	return s.read(from.other(), int64(size), 0)
}

// Chat exchanges requests and responses that fit into the sockets' buffers.
type Chat struct {
	First         Side
	Rounds, Bytes int
	// Every is the pause between two rounds.
	Every time.Duration
	// OneWay leaves out the responses.
	OneWay bool
}

func (c Chat) run(s *session) error {
	for round := range c.Rounds {
		if round > 0 {
			time.Sleep(c.Every)
		}
		s.progress()
		err := s.say(c.First, c.Bytes)
		if err == nil && !c.OneWay {
			err = s.say(c.First.other(), c.Bytes)
		}
		if err != nil {
			return fmt.Errorf("round %d: %w", round+1, err)
		}
	}
	return nil
}

// Pause is silence at both ends.
type Pause struct{ For time.Duration }

func (p Pause) run(*session) error {
	time.Sleep(p.For)
	return nil
}

// Change lets the caller of Run change the path, for example by a handover, while conversations are at their Midpoint.
type Change struct {
	// Arrived is called when the conversation has reached its Midpoint.
	Arrived func()
	// The caller closes Begun just before the change, and Done when the conversation may continue.
	Begun, Done <-chan struct{}
}

// Midpoint waits for the Change, however long that takes.
type Midpoint struct {
	// Silent sends nothing meanwhile, which only an open TCP connection survives. Otherwise the ends keep the flow alive.
	Silent bool
	// Busy exchanges ten messages a second when the change begins.
	Busy bool
}

const midpointBytes = 10

func (m Midpoint) run(s *session) error {
	s.change.Arrived()
	if m.Silent {
		<-s.change.Done
		return nil
	}
	// While the path changes, packets may take a detour, so their TTL has no single right value.
	defer func() {
		s.facts = slices.DeleteFunc(s.facts, func(f Fact) bool { return f.Step == s.step && f.Kind == TTL })
	}()
	for begun, hurried := s.change.Begun, 0; ; hurried-- {
		if err := (Chat{Rounds: 1, Bytes: midpointBytes}).run(s); err != nil {
			return err
		}
		every := ShortTimeout / 4
		if hurried > 0 {
			every = 100 * time.Millisecond
		}
		select {
		case <-s.change.Done:
			return nil
		case <-begun:
			if begun = nil; m.Busy {
				hurried = 20
			}
		case <-time.After(every):
		}
	}
}
