package main

import (
	"bytes"
	"cmp"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"sigs.k8s.io/yaml"
)

//go:embed areas.yaml
var areasFile []byte

// area is a longer check, and what a change must touch to be worth it.
type area struct {
	Name     string   `json:"name"`
	Proves   string   `json:"proves"`
	Run      string   `json:"run"`
	Minutes  int      `json:"minutes"`
	Packages []string `json:"packages"`
	Files    []string `json:"files"`

	uses []string // the packages, and those of ours that they import
}

func readAreas() (all []area, err error) {
	if err := yaml.UnmarshalStrict(areasFile, &all); err != nil {
		return nil, fmt.Errorf("read areas.yaml: %w", err)
	}
	ours, err := packages()
	if err != nil {
		return nil, err
	}
	for i, a := range all {
		var uses []string
		for _, pattern := range a.Packages {
			before := len(uses)
			root, below := strings.CutSuffix(strings.TrimPrefix(pattern, "./"), "/...")
			for folder, imports := range ours {
				if folder == root || below && strings.HasPrefix(folder, root+"/") {
					uses = append(append(uses, ourModule+folder), imports...)
				}
			}
			if len(uses) == before {
				return nil, fmt.Errorf("area %s: %s matches no package", a.Name, pattern)
			}
		}
		slices.Sort(uses)
		all[i].uses = slices.Compact(uses)
	}
	return all, nil
}

const ourModule = "github.com/sallyport/sallyport/"

// packages returns, for the folder of each of our packages, those of ours that it imports, directly or not.
var packages = sync.OnceValues(func() (map[string][]string, error) {
	out, err := output("go", "list", "-f", `{{.ImportPath}} {{join .Deps " "}}`, "./...")
	ours := map[string][]string{}
	for line := range strings.Lines(out) {
		paths := slices.DeleteFunc(strings.Fields(line), func(p string) bool { return !strings.HasPrefix(p, ourModule) })
		ours[strings.TrimPrefix(paths[0], ourModule)] = paths[1:]
	}
	return ours, err
})

// change is what a commit or several have changed.
type change struct {
	files    []string
	packages []string // those that still are there
}

func changeSince(base string) (change, error) {
	out, err := output("git", "diff", "--name-only", base, "--")
	if err != nil {
		return change{}, fmt.Errorf("find what has changed since %s: %w", base, err)
	}
	return changeOf(strings.Fields(out))
}

func changeOf(files []string) (change, error) {
	ours, err := packages()
	c := change{files: files}
	for _, f := range files {
		if _, is := ours[path.Dir(f)]; is && strings.HasSuffix(f, ".go") && !slices.Contains(c.packages, ourModule+path.Dir(f)) {
			c.packages = append(c.packages, ourModule+path.Dir(f))
		}
	}
	return c, err
}

// touches reports whether the change is one for the area.
func (c change) touches(a area) bool {
	for _, f := range c.files {
		for _, root := range a.Files {
			if f == root || strings.HasPrefix(f, root+"/") {
				return true
			}
		}
	}
	return len(c.within(a)) > 0
}

// within returns the changed packages that are the area's own. Its minutes do not count on others, such as the labs.
func (c change) within(a area) []string {
	return slices.DeleteFunc(slices.Clone(c.packages), func(p string) bool { return !slices.Contains(a.uses, p) })
}

func touchedCommand() *cobra.Command {
	var base string
	var within time.Duration
	c := &cobra.Command{
		Use: "touched", Short: "Name the areas that a change touches; with --within run those that fit", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			changed, err := changeSince(base)
			if err != nil {
				return err
			}
			touched, err := readAreas()
			if err != nil {
				return err
			}
			touched = slices.DeleteFunc(touched, func(a area) bool { return !changed.touches(a) })
			slices.SortStableFunc(touched, func(a, b area) int { return cmp.Compare(a.Minutes, b.Minutes) })
			var errs []error
			for _, a := range touched {
				took := time.Duration(a.Minutes) * time.Minute
				if took > within {
					cmd.Printf("%-16s %3d min  %s: make test-all AREA=%s\n", a.Name, a.Minutes, a.Proves, a.Name)
					continue
				}
				began := time.Now()
				errs = append(errs, a.run(changed.within(a)))
				within -= max(took, time.Since(began))
			}
			return errors.Join(errs...)
		},
	}
	c.SetOut(os.Stdout)
	c.Flags().StringVar(&base, "base", "HEAD^1", "the commit since which is asked")
	c.Flags().DurationVar(&within, "within", 0, "run the areas that fit into this time, the shortest first, and name the others only")
	return c
}

func areaCommand() *cobra.Command {
	var list bool
	c := &cobra.Command{
		Use: "area [NAME...]", Short: "Run areas, or all of them",
		RunE: func(cmd *cobra.Command, names []string) error {
			all, err := readAreas()
			if err != nil {
				return err
			}
			var known []string
			for _, a := range all {
				known = append(known, a.Name)
			}
			if list {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(known)
			}
			if len(names) == 0 {
				names = known
			}
			var errs []error
			for _, name := range names {
				i := slices.Index(known, name)
				if i < 0 {
					return fmt.Errorf("no area %q: there are %s", name, strings.Join(known, ", "))
				}
				errs = append(errs, all[i].run(all[i].uses))
			}
			return errors.Join(errs...)
		},
	}
	c.Flags().BoolVar(&list, "list", false, "run nothing, and print the names of all areas as a JSON array")
	return c
}

func (a area) run(touched []string) error {
	fmt.Printf("\n== %s: %s (%d min)\n", a.Name, a.Proves, a.Minutes)
	c := exec.Command("sh", "-c", a.Run)
	c.Stdout, c.Stderr = os.Stdout, os.Stderr
	c.Env = append(os.Environ(), "TOUCHED="+strings.Join(touched, " "))
	if err := c.Run(); err != nil {
		return fmt.Errorf("area %s: %s: %w", a.Name, a.Run, err)
	}
	return nil
}

func output(name string, args ...string) (string, error) {
	var said bytes.Buffer
	c := exec.Command(name, args...)
	c.Stderr = &said
	out, err := c.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(said.Bytes()))
	}
	return string(out), nil
}
