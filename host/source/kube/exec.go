package kube

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/streaming/pkg/httpstream"
)

// Exec runs a command in a container, as `kubectl exec` does.
func (f *Forwarder) Exec(ctx context.Context, namespace, pod, container string, command []string, stdout, stderr io.Writer) error {
	at := f.server.JoinPath("api/v1/namespaces", namespace, "pods", pod, "exec")
	at.RawQuery = url.Values{"container": {container}, "command": command, "stdout": {"true"}, "stderr": {"true"}}.Encode()
	webSocket, err := remotecommand.NewWebSocketExecutor(f.config, http.MethodGet, at.String())
	if err != nil {
		return err
	}
	spdy, err := remotecommand.NewSPDYExecutor(f.config, http.MethodPost, at)
	if err != nil {
		return err
	}
	var refused *httpstream.UpgradeFailureError
	either, err := remotecommand.NewFallbackExecutor(webSocket, spdy, func(err error) bool {
		return errors.As(err, &refused) || httpstream.IsHTTPSProxyError(err)
	})
	if err != nil {
		return err
	}
	err = either.StreamWithContext(ctx, remotecommand.StreamOptions{Stdout: stdout, Stderr: stderr})
	// If the WebSocket attempt was forbidden and SPDY failed too, return the first error. apierrors.IsForbidden recognises only
	// that one.
	if err != nil && refused != nil && apierrors.IsForbidden(refused.Cause) {
		return refused.Cause
	}
	return err
}
