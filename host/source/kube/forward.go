package kube

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"
)

// Forwarder reaches ports on the loopback of pods, as `kubectl port-forward` does: by
// way of the API server and the node's kubelet. (The API server's proxy would reach
// the pod's address only, where nothing of ours listens.)
type Forwarder struct {
	config *rest.Config
	server *url.URL
}

// NewForwarder uses the credentials, proxy and certificates of the configuration.
func NewForwarder(config *rest.Config) (*Forwarder, error) {
	server, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, fmt.Errorf("read the API server's address: %w", err)
	}
	return &Forwarder{config: config, server: server}, nil
}

// Get sends a GET request to a port of the pod's loopback, and returns the body of the response.
func (f *Forwarder) Get(ctx context.Context, namespace, pod string, port int, path string) ([]byte, error) {
	conn, err := f.Dial(ctx, namespace, pod, port)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	body, err := httpGet(conn, path)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("read the answer of port %d: %w", port, err)
	}
	return body, nil
}

func httpGet(conn io.ReadWriter, path string) ([]byte, error) {
	if _, err := fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n", path); err != nil {
		return nil, err
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %.500s", resp.Status, bytes.TrimSpace(body))
	}
	return body, err
}

// Dial connects to a port of the pod's loopback. The connection lasts no longer than the
// context.
func (f *Forwarder) Dial(ctx context.Context, namespace, pod string, port int) (io.ReadWriteCloser, error) {
	type attempt struct {
		conn *podConn
		err  error
	}
	done := make(chan attempt)
	go func() { // client-go's dialers take no context
		conn, err := f.dial(namespace, pod, port)
		select {
		case done <- attempt{conn, err}:
		case <-ctx.Done():
			if err == nil {
				conn.session.Close()
			}
		}
	}()
	var a attempt
	select {
	case a = <-done:
	case <-ctx.Done():
		a.err = context.Cause(ctx)
	}
	if a.err != nil {
		return nil, fmt.Errorf("forward to pod %s/%s: %w", namespace, pod, a.err)
	}
	a.conn.unwatch = context.AfterFunc(ctx, func() { a.conn.session.Close() })
	return a.conn, nil
}

func (f *Forwarder) dial(namespace, pod string, port int) (*podConn, error) {
	session, err := f.open(f.server.JoinPath("api/v1/namespaces", namespace, "pods", pod, "portforward"))
	if err != nil {
		return nil, err
	}
	conn, err := openStreams(session, port)
	if err != nil {
		session.Close()
		return nil, err
	}
	return conn, nil
}

// open tries WebSocket first and falls back to SPDY: older API servers support only SPDY, and the WebSocket library
// does not support HTTPS proxies.
func (f *Forwarder) open(pod *url.URL) (httpstream.Connection, error) {
	webSocket, err := portforward.NewSPDYOverWebsocketDialerForStreaming(pod, f.config)
	if err != nil {
		return nil, err
	}
	transport, upgrader, err := spdy.RoundTripperFor(f.config)
	if err != nil {
		return nil, err
	}
	// The dialer's last argument decides whether to fall back to SPDY. It also saves a refused WebSocket upgrade in refused.
	var refused *httpstream.UpgradeFailureError
	dialer := portforward.NewFallbackDialerForStreaming(webSocket,
		spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, pod),
		func(err error) bool { return errors.As(err, &refused) || httpstream.IsHTTPSProxyError(err) })
	session, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
	// If both attempts failed, prefer the API server's answer to the WebSocket attempt. Package apierrors recognises only that one.
	if status := apierrors.APIStatus(nil); err != nil && refused != nil && errors.As(refused.Cause, &status) {
		return nil, refused.Cause
	}
	return session, err
}

// openStreams opens the error stream and the data stream of a connection to the port.
func openStreams(session httpstream.Connection, port int) (*podConn, error) {
	stream := func(kind string) (httpstream.Stream, error) {
		headers := http.Header{}
		headers.Set(corev1.StreamType, kind)
		headers.Set(corev1.PortHeader, strconv.Itoa(port))
		headers.Set(corev1.PortForwardRequestIDHeader, "0")
		return session.CreateStream(headers)
	}
	problem, err := stream(corev1.StreamTypeError)
	if err != nil {
		return nil, err
	}
	if err := problem.Close(); err != nil { // closes only the sending side; podConn.Read still reads the stream
		return nil, err
	}
	data, err := stream(corev1.StreamTypeData)
	if err != nil {
		return nil, err
	}
	return &podConn{Stream: data, problem: problem, session: session}, nil
}

// podConn is a connection to a port of a pod, the only one of its session.
type podConn struct {
	httpstream.Stream
	problem io.Reader // the error stream, on which the kubelet says why it gave up
	session httpstream.Connection
	unwatch func() bool // stops the context from closing the session
}

func (c *podConn) Read(p []byte) (int, error) {
	n, err := c.Stream.Read(p)
	if errors.Is(err, io.EOF) {
		if problem, _ := io.ReadAll(c.problem); len(problem) > 0 {
			err = errors.New(string(problem))
		}
	}
	return n, err
}

// Close ends the session too.
func (c *podConn) Close() error {
	c.unwatch()
	return c.session.Close()
}
