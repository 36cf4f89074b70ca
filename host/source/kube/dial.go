package kube

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"
)

// After a boot, the agent and kube-proxy start together, and all pods wait for the agent. Conntrack decides about DNAT
// at a connection's first SYN. A connection to the API server's Service that begins before kube-proxy has its rules
// therefore never succeeds, and only a new one does.
const (
	dialTimeout    = 30 * time.Second // as client-go's own dialer
	redialInterval = time.Second
)

// keepAlive limits how long a watch can be dead unnoticed. kube-proxy masquerades a node's connections to a Service, and the
// kernel forgets them when the node's address goes away for a moment, as in `networkctl reconfigure`. The client learns that only
// when it next sends a packet, and gets a reset. Until then the agent sees no new pods, and so blocks their traffic to the
// routes' destinations.
//
// Linux waits for Interval after every keepalive, answered or not, so Interval must be short too. Count is so high that
// client-go's own health check, which takes 45 seconds, is the first to give up on a silent server.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 60}

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// redial returns a dialer that makes a further attempt every redialInterval. The first attempt stays open meanwhile, so
// a slow or distant server has all of dialTimeout to answer.
//
// Without kube-proxy's rules, a router may also reject the Service's address. viaService says that the address is that of the API
// server's Service. The dialer then continues after that error too, because the backoff of a failed watch would soon reach many
// seconds.
func redial(dial dialFunc, viaService bool) dialFunc {
	type attempt struct {
		conn  net.Conn
		err   error
		first bool
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		attempts := make(chan attempt)
		try := func(timeout time.Duration, first bool) {
			limited, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			conn, err := dial(limited, network, address)
			select {
			case attempts <- attempt{conn, err, first}:
			case <-ctx.Done():
				if err == nil {
					_ = conn.Close()
				}
			}
		}
		go try(dialTimeout, true)
		tick := time.NewTicker(redialInterval)
		defer tick.Stop()
		var rejected error
		for {
			select {
			case <-tick.C:
				go try(redialInterval, false)
			case a := <-attempts:
				switch {
				case viaService && unreachable(a.err):
					rejected = a.err
				case a.err == nil || a.first || errors.Is(a.err, syscall.ECONNREFUSED): // a further attempt's timeout is ignored
					return a.conn, a.err
				}
			case <-ctx.Done():
				if rejected != nil {
					return nil, rejected
				}
				return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
			}
		}
	}
}

func unreachable(err error) bool {
	return errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.EHOSTUNREACH)
}
