package lastview

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/sallyport/sallyport/cluster"
)

// unsaved has the error of each file whose last replacement has failed. All writers of the process share it, so that no
// file of the state directory needs a report of its own.
var unsaved sync.Map

func record(file string, err error) error {
	if err == nil {
		unsaved.Delete(file)
	} else {
		unsaved.Store(file, err)
	}
	return err
}

// Unsaved reports whether the last replacement of the file has failed. Its writer must try again to end the problem.
func Unsaved(file string) bool {
	_, failed := unsaved.Load(file)
	return failed
}

// Problems reports the unsaved files of a state directory.
func Problems(dir string) (problems []cluster.Problem) {
	for key, value := range unsaved.Range {
		file := key.(string)
		if filepath.Dir(file) != filepath.Clean(dir) {
			continue
		}
		cause := value.(error)
		if errno := syscall.Errno(0); errors.As(cause, &errno) {
			cause = errno // the temporary file has another name at each attempt
		}
		problems = append(problems, cluster.Problem{
			Object: cluster.Object{Name: file}, Field: "--state-dir", Reason: cluster.Misconfigured,
			Message: fmt.Sprintf("cannot be saved (%v), so a restart may use outdated state: free some space, or make the directory writable", cause),
		})
	}
	return cluster.SortProblems(problems)
}
