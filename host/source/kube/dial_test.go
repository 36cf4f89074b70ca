package kube

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/rest"
)

func TestRedial(t *testing.T) {
	const (
		rules = 7500 * time.Millisecond // when kube-proxy has its rules
		never = time.Hour
	)
	// An answer says what becomes of an attempt, and after how long.
	type answer struct {
		after time.Duration
		err   error
	}
	for name, c := range map[string]struct {
		early, late answer // to the attempts that begin before and after the rules
		viaService  bool
		want        answer
	}{
		"dropped before the rules":     {early: answer{after: never}, want: answer{after: 8 * time.Second}},
		"rejected before the rules":    {early: answer{err: syscall.ENETUNREACH}, viaService: true, want: answer{after: 8 * time.Second}},
		"a slow server":                {early: answer{after: 20 * time.Second}, late: answer{after: 20 * time.Second}, want: answer{after: 20 * time.Second}},
		"a silent server":              {early: answer{after: never}, late: answer{after: never}, want: answer{dialTimeout, context.DeadlineExceeded}},
		"a stopped server":             {early: answer{err: syscall.ECONNREFUSED}, viaService: true, want: answer{err: syscall.ECONNREFUSED}},
		"a stopped server, once found": {early: answer{after: never}, late: answer{err: syscall.ECONNREFUSED}, want: answer{8 * time.Second, syscall.ECONNREFUSED}},
		"no route to a server":         {early: answer{err: syscall.EHOSTUNREACH}, want: answer{err: syscall.EHOSTUNREACH}},
		"no route to the Service": {
			early: answer{err: syscall.EHOSTUNREACH}, late: answer{err: syscall.EHOSTUNREACH}, viaService: true, want: answer{dialTimeout, syscall.EHOSTUNREACH},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
					a := c.late
					if time.Since(began) < rules {
						a = c.early
					}
					select {
					case <-ctx.Done():
						return nil, ctx.Err()
					case <-time.After(a.after):
					}
					if a.err != nil {
						return nil, a.err
					}
					conn, _ := net.Pipe()
					return conn, nil
				}
				_, err := redial(dial, c.viaService)(t.Context(), "tcp", "10.96.0.1:443")
				if took := time.Since(began); took != c.want.after || !errors.Is(err, c.want.err) {
					t.Errorf("the dial ended after %v with %v, want %v and %v", took, err, c.want.after, c.want.err)
				}
			})
		})
	}
}

func TestAPIGroupsShareAConnection(t *testing.T) {
	var connections atomic.Int32
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			connections.Add(1)
		}
	}
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	client, err := connect(&rest.Config{Host: server.URL, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for _, group := range []*rest.RESTClient{client.core, client.slices, client.routes} {
		if _, err := group.Get().DoRaw(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if n := connections.Load(); n != 1 {
		t.Errorf("three API groups opened %d connections, want 1", n)
	}
}
