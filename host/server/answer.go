package server

import (
	"context"
	"encoding/json"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
)

const (
	// readHeaderTimeout is how long a client may take to send its request's headers.
	readHeaderTimeout = 5 * time.Second
	// writeTimeout is how long a client may take to read an answer.
	writeTimeout = 30 * time.Second
)

// withWriteDeadline disconnects a client that does not read its response. It is for endpoints that serve only a few
// requests at a time.
func withWriteDeadline(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout)) // fails only without deadlines, as in tests
		next.ServeHTTP(w, r)
	})
}

// oneAtATime serializes requests. It is for endpoints whose every request costs the kernel milliseconds.
func oneAtATime(next http.HandlerFunc) http.HandlerFunc {
	slot := make(chan struct{}, 1)
	return func(w http.ResponseWriter, r *http.Request) {
		select {
		case slot <- struct{}{}:
			defer func() { <-slot }()
			next(w, r)
		case <-r.Context().Done():
		}
	}
}

// sharedJSON builds one response for all concurrent requests, and reuses it for the duration keep. A response can be
// megabytes long, or need other programs to be run.
func sharedJSON(keep time.Duration, build func(context.Context) any) http.HandlerFunc {
	type answer struct {
		body []byte
		made time.Time
	}
	var last atomic.Pointer[answer]
	var asked singleflight.Group
	return func(w http.ResponseWriter, r *http.Request) {
		made, err, _ := asked.Do("", func() (any, error) {
			if a := last.Load(); a != nil && time.Since(a.made) < keep {
				return a, nil
			}
			// The first client may disconnect while the others still wait.
			body, err := json.MarshalIndent(build(context.WithoutCancel(r.Context())), "", "  ")
			a := &answer{append(body, '\n'), time.Now()}
			if keep > 0 && err == nil {
				last.Store(a)
			}
			return a, err
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout)) // fails only without deadlines, as in tests
		_, _ = w.Write(made.(*answer).body)                                              // fails only if the client went away
	}
}
