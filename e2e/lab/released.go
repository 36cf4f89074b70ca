package lab

import (
	"os"
	"path/filepath"
	"slices"
)

// StartOf starts the program of another version than the lab's on node j. It finds the programs in its own folder first.
func (l *Lab) StartOf(binary string, role Role, j int, args ...string) (*Program, error) {
	path := "PATH=" + filepath.Dir(binary) + ":" + os.Getenv("PATH")
	return l.start(role, j, slices.Concat(l.confine(string(role)), []string{"env", path, binary}), args)
}
