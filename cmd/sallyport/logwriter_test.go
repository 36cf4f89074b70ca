package main

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestALogThatNobodyReadsDelaysTheProgramOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const surplus = 7
		reader, out := io.Pipe()
		reported := make(chan int64)
		w := newLogWriter(out, func(dropped int64) { reported <- dropped })
		defer close(w.lines)
		const kept = 1 + logBacklog // one line is being written
		began := time.Now()
		for i := range kept + surplus {
			fmt.Fprintln(w, i)
		}
		if waited := time.Since(began); waited != logWriteTimeout {
			t.Errorf("the log calls waited for %v, want %v", waited, logWriteTimeout)
		}
		lines := bufio.NewScanner(reader)
		for i := range kept {
			if lines.Scan(); lines.Text() != fmt.Sprint(i) {
				t.Fatalf("line %d is %q", i, lines.Text())
			}
		}
		if dropped := <-reported; dropped != surplus {
			t.Errorf("%d lines are reported as dropped, want %d", dropped, surplus)
		}
	})
}

type slowOutput struct{ strings.Builder }

func (o *slowOutput) Write(text []byte) (int, error) {
	time.Sleep(logWriteTimeout / 2)
	return o.Builder.Write(text)
}

func TestTheLastLogLineIsWrittenBeforeAnExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out slowOutput
		w := newLogWriter(&out, nil)
		defer close(w.lines)
		fmt.Fprint(w, "last")
		if out.String() != "last" {
			t.Errorf("the output has %q when the log call returns", out.String())
		}
	})
}
