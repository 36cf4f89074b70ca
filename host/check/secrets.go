package check

import (
	"fmt"
	"log/slog"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/safefile"
)

// Exposed returns a problem for each secret file that other users of this host can read. It skips empty names.
func Exposed(secrets ...string) (found []cluster.Problem) {
	for _, file := range secrets {
		if file != "" && safefile.Exposed(file) {
			found = append(found, cluster.SecretExposed.On(cluster.Object{Name: file}, fmt.Sprintf(
				"other users of this host can read this secret: chmod 600 %s, and rotate the secret if they must not know it", file)))
		}
	}
	return found
}

// WarnExposed logs the problems that Exposed returns.
func WarnExposed(log *slog.Logger, secrets ...string) {
	for _, p := range Exposed(secrets...) {
		log.Warn(p.Message, "file", p.Object)
	}
}
