// Package witness measures how long the machine itself has stalled. A hypervisor can pause a guest's CPUs for 100 ms at
// a time, without any notice. A test therefore adds the stalls of the same period to its time limit:
//
//	w, err := witness.Start()            // once for the process; needs the right to real-time priority
//	defer w.Stop()
//	…
//	if took := to.Sub(from); took > promised+w.Within(from, to) {
//
// Load does not count as a stall, because the witness has real-time priority on each CPU.
package witness

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// W is a witness at work. A nil one has seen nothing.
type W struct {
	cmd *exec.Cmd
	ask io.WriteCloser

	mu   sync.Mutex
	told *json.Decoder
	seen []Standstill
}

// Standstill is a time in which a processor ran nothing, however urgent.
type Standstill struct {
	Processor int
	From, To  time.Time
}

// Took is how long it was.
func (s Standstill) Took() time.Duration { return s.To.Sub(s.From) }

// Start has a second process of this program watch, until Stop or until this process ends. Its program
// needs nothing for that but to import this package.
func Start() (*W, error) {
	c := exec.Command("/proc/self/exe")
	// A watching thread gives up no turn of Go's: it would have to wait for the next.
	c.Env = append(os.Environ(), role+"=1", "GODEBUG=asyncpreemptoff=1")
	c.Stderr = os.Stderr
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // it stays for a Ctrl-C, which the end of this process follows
	ask, err := c.StdinPipe()
	if err != nil {
		return nil, err
	}
	told, err := c.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := c.Start(); err != nil {
		return nil, fmt.Errorf("start a witness: %w", err)
	}
	w := &W{cmd: c, ask: ask, told: json.NewDecoder(told)}
	if err := w.look(); err != nil {
		return nil, fmt.Errorf("start a witness: %w", errors.Join(err, w.Stop()))
	}
	return w, nil
}

// Stop ends the witness; what it told can still be asked.
func (w *W) Stop() error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return errors.Join(w.ask.Close(), w.cmd.Wait())
}

// Standstills are all of more than 6 ms so far, on every processor, those included that last.
func (w *W) Standstills() []Standstill {
	if w == nil {
		return nil
	}
	_ = w.look() // one that was stopped has seen what it has
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.seen)
}

// Within is for how much of a span some processor stood still.
func (w *W) Within(from, to time.Time) time.Duration { return within(w.Standstills(), from, to) }

func within(all []Standstill, from, to time.Time) (sum time.Duration) {
	slices.SortFunc(all, func(a, b Standstill) int { return a.From.Compare(b.From) })
	for _, s := range all {
		if s.From.After(from) {
			from = s.From
		}
		if s.To.After(to) {
			s.To = to
		}
		if s.To.After(from) {
			sum += s.To.Sub(from)
			from = s.To
		}
	}
	return sum
}

// look asks for what has been seen since it was asked last.
func (w *W) look() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, err := io.WriteString(w.ask, "\n"); err != nil {
		return err
	}
	var fresh []span
	if err := w.told.Decode(&fresh); err != nil {
		return fmt.Errorf("hear the witness: %w", err)
	}
	now, clock := time.Now(), monotonic()
	for _, s := range fresh {
		w.seen = append(w.seen, Standstill{s.Processor, now.Add(time.Duration(s.From - clock)), now.Add(time.Duration(s.To - clock))})
	}
	return nil
}

func monotonic() int64 {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // which cannot fail
	return now.Nano()
}
