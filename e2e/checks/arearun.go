package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

func areaCommand() *cobra.Command {
	var list, dryRun bool
	var feature string
	c := &cobra.Command{
		Use: "area [NAME...]", Short: "Run areas, or all of them",
		Long: "Runs every step, also after one has failed. Steps that have passed with the same sources are skipped,\n" +
			"except with --run. To repeat them, delete " + journalFile + ".",
		RunE: func(cmd *cobra.Command, names []string) error {
			all, err := readAreas()
			if err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			if list {
				return json.NewEncoder(out).Encode(areaNames(all))
			}
			runs, err := planAreas(all, names, feature)
			if err != nil {
				return err
			}
			if dryRun {
				for _, r := range runs {
					printList(out, r.Name, r.todo)
				}
				return nil
			}
			var passed journal
			if feature == "" {
				passed = openJournal()
			}
			return runAreas(cmd.Context(), out, runs, passed)
		},
	}
	c.Flags().BoolVar(&list, "list", false, "run nothing, and print the names of all areas as a JSON array")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "run nothing, and print the commands")
	c.Flags().StringVar(&feature, "run", "", "run only the tests whose name or file name matches this regular expression, ignoring case")
	return c
}

func areaNames(all []area) (names []string) {
	for _, a := range all {
		names = append(names, a.Name)
	}
	return names
}

// areaRun is the selected commands of one area, and their outcome.
type areaRun struct {
	area
	todo, failed []string
	passed       int
	earlier      int // how many of the passed commands ran in an earlier run
	took         time.Duration
}

func planAreas(all []area, names []string, feature string) (runs []*areaRun, err error) {
	var pattern *regexp.Regexp
	if feature != "" {
		if pattern, err = regexp.Compile("(?i)" + feature); err != nil {
			return nil, err
		}
	}
	known := areaNames(all)
	if len(names) == 0 {
		names = known
	}
	for _, name := range names {
		i := slices.Index(known, name)
		if i < 0 {
			return nil, fmt.Errorf("no area %q: there are %s", name, strings.Join(known, ", "))
		}
		commands, err := all[i].commands(pattern)
		if err != nil {
			return nil, err
		}
		if len(commands) > 0 {
			runs = append(runs, &areaRun{area: all[i], todo: commands})
		}
	}
	if len(runs) == 0 {
		return nil, fmt.Errorf("no test matches %q in the areas %s", feature, strings.Join(names, ", "))
	}
	return runs, nil
}

// runAreas ends with the failed commands and one line for each area, also when it is stopped.
func runAreas(ctx context.Context, out io.Writer, runs []*areaRun, passed journal) (err error) {
	for _, r := range runs {
		r.run(ctx, out, passed)
	}
	fmt.Fprintln(out)
	for _, r := range runs {
		printList(out, "failed in "+r.Name, r.failed)
	}
	for _, r := range runs {
		verdict := "ok"
		if r.passed < len(r.todo) {
			verdict = "stopped"
			err = errRed
		}
		if len(r.failed) > 0 {
			verdict = "FAILED"
		}
		fmt.Fprintf(out, "%-8s %-8s %d of %d steps passed (%d in an earlier run), %d failed, %v\n",
			r.Name, verdict, r.passed, len(r.todo), r.earlier, len(r.failed), r.took.Round(time.Second))
	}
	return err
}

func (r *areaRun) run(ctx context.Context, out io.Writer, passed journal) {
	if ctx.Err() == nil {
		fmt.Fprintf(out, "\n== %s: %s (about %d min in all)\n", r.Name, r.Proves, r.Minutes)
	}
	for i, command := range r.todo {
		if passed.has(command) {
			r.passed++
			r.earlier++
			continue
		}
		if ctx.Err() != nil {
			continue
		}
		fmt.Fprintf(out, "\n== %s, step %d of %d: %.160s\n", r.Name, i+1, len(r.todo), command)
		began := time.Now()
		err := shell(ctx, out, command)
		r.took += time.Since(began)
		switch {
		case ctx.Err() != nil: // a stopped command proves nothing, whatever its exit status
		case err != nil:
			r.failed = append(r.failed, command)
		default:
			r.passed++
			if err := passed.add(command); err != nil {
				fmt.Fprintln(out, "the next run repeats this step:", err)
			}
		}
	}
}

// shell runs a command. After a stop, the trap makes the shell wait until its child has cleaned up.
func shell(ctx context.Context, out io.Writer, command string) error {
	c := exec.CommandContext(ctx, "sh", "-c", `trap 'exit 1' TERM; export SALLYPORT_BIN="$PWD/bin/sallyport"; `+command)
	c.Stdout = out
	c.Stderr = out
	c.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return unix.Kill(-c.Process.Pid, unix.SIGTERM) }
	return c.Run()
}
