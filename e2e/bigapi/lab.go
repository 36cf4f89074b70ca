package bigapi

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	onRouter   = "192.0.2.254:6443"
	kubeconfig = `{"current-context": "c", "clusters": [{"name": "c", "cluster": {"server": "http://` + onRouter + `"}}], "contexts": [{"name": "c", "context": {"cluster": "c"}}]}`
)

// ServeIn listens on a lab's router until Close, and returns the flags that make a program use the server. The router drops
// the packets for the nodes that do not exist.
func (s *Server) ServeIn(l *lab.Lab) (flags []string, _ error) {
	router, err := l.Namespace(lab.Router)
	if err != nil {
		return nil, err
	}
	s.http.Handler = s
	s.http.ReadHeaderTimeout = time.Minute
	file := filepath.Join(l.Options.Dir, "kubeconfig")
	_, err = router.Run("ip", "route", "add", "blackhole", NodeCIDR)
	return []string{"--source", "kube", "--kubeconfig", file}, errors.Join(err, os.WriteFile(file, []byte(kubeconfig), 0o600), router.Do(func() error {
		listener, err := net.Listen("tcp", onRouter)
		if err == nil {
			go func() { _ = s.http.Serve(listener) }() // ends with Close
		}
		return err
	}))
}

// Close ends ServeIn.
func (s *Server) Close() error { return s.http.Close() }
