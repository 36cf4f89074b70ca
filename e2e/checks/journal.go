package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

const journalFile = "bin/test-all.passed"

// journal remembers which commands have passed with the current sources, so that a stopped run can continue.
// The zero value remembers nothing.
type journal struct{ sources string }

func openJournal() journal { return journal{hashSources()} }

// hashSources identifies the commit with its uncommitted changes and new files. It returns "" outside a Git repository.
func hashSources() string {
	out, err := exec.Command("sh", "-c",
		"git rev-parse HEAD && git diff --no-ext-diff --binary HEAD && git ls-files -z --others --exclude-standard | xargs -0r sha256sum --").Output()
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(out))
}

func (j journal) line(command string) string { return fmt.Sprintf("%s %q\n", j.sources, command) }

func (j journal) has(command string) bool {
	text, _ := os.ReadFile(journalFile)
	return j.sources != "" && strings.Contains(string(text), j.line(command))
}

func (j journal) add(command string) error {
	if j.sources == "" {
		return nil
	}
	if hashSources() != j.sources {
		return errors.New("the sources have changed during this run")
	}
	f, err := os.OpenFile(journalFile, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(j.line(command))
	return errors.Join(err, f.Close())
}
