package agent

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/bpf/sockops"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/host/status"
)

// Retry configures shorter TCP retransmission timeouts for connections through a VIP (--syn-retry, --request-retry), so that a
// packet lost while a VIP moved is sent again sooner. The effect ends with the agent's process: connections opened after that
// have the kernel's ordinary timeouts.
type Retry struct {
	sockops.Waits
	CGroup string // where the node's cgroup v2 is mounted
}

// retrier implements Retry with a sock_ops program. Nothing else depends on it, so its failures are only reported as
// problems.
type retrier struct {
	Retry
	node string
	log  *slog.Logger

	program atomic.Pointer[sockops.Program] // nil: off, or not possible here

	mu     sync.Mutex
	failed error // the error of attaching the program, or of the last apply
}

func (r *retrier) setError(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && (r.failed == nil || r.failed.Error() != err.Error()) {
		r.log.Warn("faster TCP retransmission is unavailable", "error", err)
	}
	r.failed = err
}

// apply tells the program which connections the plan sends through a VIP. It also attaches the program if that has not succeeded
// yet, because the cgroup may be mounted after the agent has started.
func (r *retrier) apply(plan cluster.Plan) {
	if r.Waits == (sockops.Waits{}) {
		return
	}
	if r.program.Load() == nil {
		program, err := sockops.Attach(r.CGroup, r.Waits)
		if err != nil {
			r.setError(err)
			return
		}
		r.program.Store(program)
		r.log.Info("faster TCP retransmission is active", "syn", r.SYN.String(), "request", r.Request.String())
	}
	r.setError(r.program.Load().Apply(steer.NewRetries(plan)))
}

// describe adds the retrier's problems and counters to a status.
func (r *retrier) describe(s *status.Status, _ cluster.Plan) {
	flag := "--syn-retry"
	if r.SYN == 0 {
		flag = "--request-retry"
	}
	problem := func(format string, args ...any) {
		s.Problems = append(s.Problems, cluster.RetryUnavailable.OnField(cluster.KindNode.Named(r.node), flag, fmt.Sprintf(
			format, args...)))
	}
	r.mu.Lock()
	failed := r.failed
	r.mu.Unlock()
	if failed != nil {
		problem("%s; until then, connections retransmit with the kernel's default timeouts after a failover", failed)
	}
	program := r.program.Load()
	if program == nil {
		return
	}
	counts, err := program.Counts()
	switch {
	case err != nil:
		problem("%s", err)
	case counts.Refused > 0:
		problem("this kernel does not let BPF programs raise a connection's retry count, so %d connections keep the default timeouts: upgrade to Linux 6.1 or later", counts.Refused)
	}
	if r.SYN > 0 {
		s.SYNRetry = &status.Retry{AfterSeconds: r.SYN.Seconds(), Connections: counts.ShorterSYNWait}
	}
	if r.Request > 0 {
		s.RequestRetry = &status.Retry{AfterSeconds: r.Request.Seconds(), Connections: counts.LowerMinRTO}
	}
}

func (r *retrier) close() {
	if program := r.program.Load(); program != nil {
		_ = program.Close() // the kernel detaches it anyway when the process ends
	}
}
