package kube

import (
	"context"
	"net/http"
)

// client-go hides a watch request's timeouts and broken connections: it retries ten times, and then returns an empty watch
// without an error (Request.Watch). Only the transport sees a firewall that drops packets, or a load balancer without backends.

type observerKey struct{}

// observeAttempts returns a context whose requests call observe after each attempt, with nil if the server has answered.
func observeAttempts(ctx context.Context, observe func(error)) context.Context {
	return context.WithValue(ctx, observerKey{}, observe)
}

type observedTransport struct{ http.RoundTripper }

func (t observedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.RoundTripper.RoundTrip(r)
	if observe, ok := r.Context().Value(observerKey{}).(func(error)); ok {
		observe(err)
	}
	return response, err
}
