package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/witness"
)

// errRed ends the program with status 1 and no message: the failures are printed already.
var errRed = errors.New("tests failed")

// noProgress is how long nothing may begin, end or say anything before the tests are taken for hung. How long
// they take as a whole is not limited.
var noProgress = 10 * time.Minute

// notRunFlag is followed by a text for the last line: what these tests leave out.
const notRunFlag = "--not-run="

func testCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "test [--not-run=TEXT] GO-TEST-ARGUMENTS... [-- GO-TEST-ARGUMENTS...]...",
		Short: "Run go test until it is done, or nothing has moved for ten minutes",
		Long: `Runs go test without its time limit, once for each group of arguments. A failed test is run a second
time only if the machine stalled for long enough to end a lease in the test's lab, and never after a leak.
The summary counts the retries, names the areas that run the skipped tests, and ends in the text of --not-run.`,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			w, err := witness.Start()
			if err != nil {
				return err
			}
			defer func() { _ = w.Stop() }()
			return runTests(cmd.Context(), os.Stdout, args, func(from, to time.Time) (longest time.Duration) {
				for _, s := range w.Standstills() {
					if s.To.After(from) && s.From.Before(to) {
						longest = max(longest, s.Took())
					}
				}
				return longest
			})
		},
	}
}

// standstill returns the longest time for which the machine stood still within a span.
type standstill func(from, to time.Time) time.Duration

// runTests runs go test for each group of arguments, up to the first that is red, and prints a summary.
func runTests(ctx context.Context, out io.Writer, args []string, stoodStill standstill) error {
	var sum tally
	if len(args) > 0 && strings.HasPrefix(args[0], notRunFlag) {
		sum.notRun, args = strings.TrimPrefix(args[0], notRunFlag), args[1:]
	}
	for more := true; more && len(sum.red) == 0; {
		group := args
		i := slices.Index(args, "--")
		if more = i >= 0; more {
			group, args = args[:i], args[i+1:]
		}
		if err := sum.run(ctx, out, group, stoodStill); err != nil {
			return err
		}
	}
	return sum.print(out)
}

// tally is the outcome of all runs of go test.
type tally struct {
	passed, secondTries int
	skipped, red        []string
	repeated            []string
	notRun              string
}

// run runs go test, and once more each failed test whose failure a stall of the machine could explain.
func (t *tally) run(ctx context.Context, out io.Writer, args []string, stoodStill standstill) error {
	r, err := goTest(ctx, out, args)
	if err != nil {
		return err
	}
	t.passed += r.passed
	t.skipped = append(t.skipped, r.skipped...)
	t.repeated = append(t.repeated, r.repeated...)
	t.red = append(t.red, r.broken...)
	for _, f := range r.failed {
		still := stoodStill(f.from, f.to)
		if !f.AllowRetry(still) {
			t.red = append(t.red, f.pkg+" "+f.test+lastMessages(f.said))
			continue
		}
		fmt.Fprintf(out, "%s %s: the machine stood still for %v while it ran; a second try\n", f.pkg, f.test, still.Round(time.Millisecond))
		again, err := goTest(ctx, out, append(flagsOf(args), "-count=1", "-run=^"+f.test+"$", f.pkg))
		if err != nil {
			return err
		}
		t.repeated = append(t.repeated, again.repeated...)
		if again.passed == 0 || len(again.failed)+len(again.broken) > 0 {
			t.red = append(t.red, f.pkg+" "+f.test+" (twice)"+lastMessages(f.said))
			continue
		}
		t.passed++
		t.secondTries++
	}
	return nil
}

// flagsOf returns the arguments without the packages and without the flags that choose tests.
func flagsOf(args []string) []string {
	return slices.DeleteFunc(slices.Clone(args), func(a string) bool {
		return !strings.HasPrefix(a, "-") || strings.HasPrefix(a, "-run") || strings.HasPrefix(a, "-count") || strings.HasPrefix(a, "-skip")
	})
}

// goTest runs go test once. Tests that hang are ended, and print their goroutines.
func goTest(ctx context.Context, out io.Writer, args []string) (*results, error) {
	c := exec.Command("go", append([]string{"test", "-json", "-timeout=0"}, args...)...)
	c.Stderr = os.Stderr
	c.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	events, err := c.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := c.Start(); err != nil {
		return nil, fmt.Errorf("start go test: %w", err)
	}
	signal := func(s unix.Signal) { _ = unix.Kill(-c.Process.Pid, s) }
	defer context.AfterFunc(ctx, func() { signal(unix.SIGTERM) })()
	r := &results{out: out}
	hung := time.AfterFunc(noProgress, func() {
		r.mu.Lock()
		fmt.Fprintf(out, "no test began, ended or said anything for %v: this is what they do\n", noProgress)
		r.mu.Unlock()
		signal(unix.SIGQUIT) // test binaries print their goroutines and end
	})
	hung.Stop() // until the first test runs: compiling may take as long as it takes
	defer hung.Stop()
	r.progress = func() { hung.Reset(noProgress) }
	if err := r.follow(events); err != nil {
		return nil, err
	}
	err = c.Wait()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil && len(r.failed)+len(r.broken) == 0 {
		return nil, fmt.Errorf("go test: %w", err)
	}
	return r, nil
}
