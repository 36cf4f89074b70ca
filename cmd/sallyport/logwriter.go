package main

import (
	"bytes"
	"io"
	"sync/atomic"
	"time"
)

const (
	// logWriteTimeout is how long a log call waits for its line to be written.
	logWriteTimeout = 50 * time.Millisecond
	// logBacklog is how many lines wait for a blocked output. Further lines are dropped.
	logBacklog = 4096
)

// logWriter keeps a blocked output, such as the pipe to a hung log collector, from stalling the process. While the output
// keeps up, Write returns after the line is written, so an exit loses nothing.
type logWriter struct {
	lines   chan logLine
	blocked atomic.Bool // set when a Write times out, and cleared when the backlog is empty; while set, Write does not wait
	dropped atomic.Int64
}

type logLine struct {
	text    []byte
	written chan struct{}
}

// newLogWriter returns a logWriter, which calls report with the number of dropped lines when out has caught up.
func newLogWriter(out io.Writer, report func(dropped int64)) *logWriter {
	w := &logWriter{lines: make(chan logLine, logBacklog)}
	go func() {
		for line := range w.lines {
			_, _ = out.Write(line.text) // there is no other place for the error
			close(line.written)
			if len(w.lines) > 0 {
				continue
			}
			w.blocked.Store(false)
			if dropped := w.dropped.Swap(0); dropped > 0 {
				go report(dropped)
			}
		}
	}()
	return w
}

func (w *logWriter) Write(text []byte) (int, error) {
	line := logLine{bytes.Clone(text), make(chan struct{})}
	select {
	case w.lines <- line:
	default:
		w.dropped.Add(1)
		return len(text), nil
	}
	if !w.blocked.Load() {
		select {
		case <-line.written:
		case <-time.After(logWriteTimeout):
			w.blocked.Store(true)
		}
	}
	return len(text), nil
}
