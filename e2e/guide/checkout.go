package guide

import (
	"errors"
	"os"
	"path/filepath"
)

// Checkout fills dir with the parts of a repository that a reader in Kubernetes uses after `make build`: the chart, the
// examples and the program. A page's commands can then write there.
func Checkout(dir, repository, program string) error {
	var errs []error
	for _, part := range []string{"charts", "examples"} {
		errs = append(errs, os.CopyFS(filepath.Join(dir, part), os.DirFS(filepath.Join(repository, part))))
	}
	bin := filepath.Join(dir, "bin")
	return errors.Join(append(errs, os.Mkdir(bin, 0o755), os.Symlink(program, filepath.Join(bin, "sallyport")))...)
}
