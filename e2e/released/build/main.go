// Build compiles the program of each release from the Git history, and caches it. It prints one line for each: VERSION
// PATH. The release's CNI plugin is beside its program. The upgrade tests run both.
//
// With a version as its argument, it builds only that release. With a file of package main as a second argument, it
// compiles that file against the release's packages.
package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/sallyport/sallyport/e2e/released"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "build the released programs:", err)
		os.Exit(1)
	}
}

func run() error {
	top, err := output(exec.Command("git", "rev-parse", "--show-toplevel"))
	if err != nil {
		return fmt.Errorf("%s: run it in a clone of the repository: %w", released.NoHistory, err)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	version, name := "*", "sallyport"
	sources := map[string]string{name: "./cmd/sallyport", "sallyport-cni": "./cmd/sallyport-cni"} // by the program's name
	if len(os.Args) > 1 {
		version = os.Args[1]
	}
	if len(os.Args) > 2 {
		var source string
		if source, name, err = named(os.Args[2]); err != nil {
			return err
		}
		sources = map[string]string{name: source}
	}
	commits, err := filepath.Glob(filepath.Join(top, "e2e", "released", version, "commit"))
	if err != nil || len(commits) == 0 {
		return fmt.Errorf("no release is recorded in %s: %w", top, err)
	}
	for _, file := range commits {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		version, commit := filepath.Base(filepath.Dir(file)), strings.TrimSpace(string(text))
		dir := filepath.Join(cache, "sallyport", "released", commit)
		for name, source := range sources {
			if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
				continue
			}
			if err := build(top, version, commit, source, filepath.Join(dir, name)); err != nil {
				return err
			}
		}
		fmt.Println(version, filepath.Join(dir, name))
	}
	return nil
}

// named gives a file's path and a name for the program, which is another when the file is.
func named(file string) (path, name string, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", "", err
	}
	path, err = filepath.Abs(file)
	return path, fmt.Sprintf("%s-%x", filepath.Base(file), sha256.Sum256(text)), err
}

// build leaves the whole program or none.
func build(top, version, commit, source, program string) error {
	if _, err := output(exec.Command("git", "-C", top, "cat-file", "-e", commit+"^{commit}")); err != nil {
		return fmt.Errorf("%s: run git fetch --unshallow for release %s (commit %s)", released.NoHistory, version, commit)
	}
	if err := os.MkdirAll(filepath.Dir(program), 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(filepath.Dir(program), "source")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	archive := filepath.Join(dir, "archive.tar")
	made := filepath.Join(dir, "sallyport")
	tree := filepath.Join(dir, "tree")
	compile := exec.Command("go", "build", "-trimpath", "-ldflags", "-X main.release="+version, "-o", made, source)
	compile.Dir, compile.Env = tree, append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off", "PWD="+tree)
	for _, step := range []*exec.Cmd{
		exec.Command("git", "-C", top, "archive", "--output", archive, "--prefix", "tree/", commit),
		exec.Command("tar", "-xf", archive, "-C", dir),
		compile,
	} {
		if _, err := output(step); err != nil {
			return fmt.Errorf("release %s: %w", version, err)
		}
	}
	return os.Rename(made, program)
}

func output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("%s: %w: %s", cmd, err, strings.TrimSpace(string(exit.Stderr)))
	}
	return strings.TrimSpace(string(out)), err
}
