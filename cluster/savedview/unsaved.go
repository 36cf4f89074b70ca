package savedview

import (
	"fmt"
	"path/filepath"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/atomicfile"
)

// Problems returns a problem for each file in the state directory whose last write has failed.
func Problems(dir string) (problems []cluster.Problem) {
	for file, cause := range atomicfile.Failures {
		if filepath.Dir(file) != filepath.Clean(dir) {
			continue
		}
		problems = append(problems, cluster.StateNotSaved.OnField(cluster.Object{Name: file}, "--state-dir", fmt.Sprintf(
			"cannot be saved (%v), so a restart may use outdated state: free some space, or make the directory writable", cause)))
	}
	return cluster.SortProblems(problems)
}
