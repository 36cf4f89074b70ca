//go:build !linux

package nsenter

import (
	"errors"
	"os/exec"
)

// Output returns an error, because only Linux has network namespaces.
func Output(*exec.Cmd, string) ([]byte, error) {
	return nil, errors.New("only Linux has network namespaces: run trace on the pod's host")
}
