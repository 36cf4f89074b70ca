package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/e2e/witness"
)

// event is what `go test -json` says of a test or a package (go doc test2json).
type event struct {
	Time       time.Time
	Action     string
	Package    string
	Test       string
	Output     string
	Key, Value string // of an attribute
}

// failure is a failed test with its subtests, and when it ran.
type failure struct {
	pkg, test string
	from, to  time.Time
	witness.Terms
	said string
}

// results are those of one run of go test, as they come in.
type results struct {
	out      io.Writer // what go test prints without -v: packages, and what failed tests have said
	progress func()    // told whenever a test begins, ends, or says something

	mu       sync.Mutex // guards the fields below, which the progress report reads
	passed   int
	skipped  []string // tests and subtests, each with the reason that it gave
	repeated []string // steps that tests repeated by themselves after a stall
	failed   []failure
	broken   []string // packages that failed without a failed test: not built, or ended early
	running  map[[2]string]*test
}

// test is one that runs, with its subtests.
type test struct {
	began time.Time
	said  strings.Builder
	last  string // its last line that is not go test's own
	witness.Terms
}

// follow reads events to their end.
func (r *results) follow(events io.Reader) error {
	r.running = map[[2]string]*test{}
	lines := bufio.NewReader(events)
	defer r.tell(time.NewTicker(tellEvery))()
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		r.mu.Lock()
		switch {
		case len(line) == 0:
		case json.Unmarshal(line, &e) != nil:
			fmt.Fprintf(r.out, "%s", line) // the go command's own words
		case e.Test == "":
			r.ofPackage(e)
		default:
			r.ofTest(e)
		}
		r.mu.Unlock()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read what go test says: %w", err)
		}
	}
}

// waits marks the lines that package await prints for a test that waits for long.
var waits = regexp.MustCompile(` waits for \d`)

// slowTest is the duration above which a passed test is reported. It shows where a run spends its time.
const slowTest = 20 * time.Second

// tellEvery is how often the progress is printed.
const tellEvery = time.Minute

// tell prints how many tests are done and which run, at each tick until stop is called.
func (r *results) tell(due *time.Ticker) (stop func()) {
	done := make(chan struct{})
	go func() {
		for {
			select {
			case <-done:
				due.Stop()
				return
			case <-due.C:
			}
			r.mu.Lock()
			var now []string
			for id, t := range r.running {
				if took := time.Since(t.began); !t.began.IsZero() && took > 10*time.Second {
					now = append(now, fmt.Sprintf("%s for %v", id[1], took.Round(time.Second)))
				}
			}
			slices.Sort(now)
			fmt.Fprintf(r.out, "%s: %d tests done; %s\n", time.Now().Format(time.TimeOnly), r.passed+len(r.failed), strings.Join(now, ", "))
			r.mu.Unlock()
		}
	}()
	return func() { close(done) }
}

func (r *results) ofPackage(e event) {
	switch e.Action {
	case "start":
		r.progress()
	case "output", "build-output":
		if e.Output != "PASS\n" && e.Output != "FAIL\n" && !strings.HasSuffix(e.Output, "[no test files]\n") {
			fmt.Fprint(r.out, e.Output)
		}
	case "fail":
		ended := false
		for id, t := range r.running { // they say why the package ended
			if id[0] == e.Package {
				ended = true
				fmt.Fprintf(r.out, "%s was running:\n%s", id[1], t.said.String())
				delete(r.running, id)
			}
		}
		if ended || !slices.ContainsFunc(r.failed, func(f failure) bool { return f.pkg == e.Package }) {
			r.broken = append(r.broken, e.Package)
		}
	}
}

func (r *results) ofTest(e event) {
	name, _, sub := strings.Cut(e.Test, "/")
	id := [2]string{e.Package, name}
	t := r.running[id]
	if t == nil {
		t = &test{began: e.Time}
		r.running[id] = t
	}
	r.progress()
	switch e.Action {
	case "output":
		t.said.WriteString(e.Output)
		if line := strings.TrimSpace(e.Output); !strings.HasPrefix(line, "--- ") && !strings.HasPrefix(line, "=== ") {
			t.last = line
		}
		if waits.MatchString(e.Output) {
			fmt.Fprint(r.out, e.Output)
		}
	case "attr":
		t.Note(e.Key, e.Value)
		if e.Key == witness.RepeatedAttr {
			r.repeated = append(r.repeated, e.Test+": "+e.Value)
		}
	case "skip":
		r.skipped = append(r.skipped, e.Test+": "+t.last)
	}
	if sub {
		return
	}
	switch e.Action {
	case "pause":
		t.began = time.Time{} // it waits for its turn
	case "cont":
		t.began = e.Time
	case "pass":
		r.passed++
		if took := e.Time.Sub(t.began); took > slowTest {
			fmt.Fprintf(r.out, "slow: %s passed in %v\n", name, took.Round(time.Second))
		}
		delete(r.running, id)
	case "skip":
		delete(r.running, id)
	case "fail":
		r.failed = append(r.failed, failure{e.Package, name, t.began, e.Time, t.Terms, t.said.String()})
		fmt.Fprint(r.out, t.said.String())
		delete(r.running, id)
	}
}
