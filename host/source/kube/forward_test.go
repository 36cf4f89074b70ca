package kube

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
)

// kubelet serves port-forwards as the kubelet does, with the library that it uses. The forward
// function has the stream of the port and says what went wrong.
func kubelet(t *testing.T, forward func(stream io.ReadWriter) error) *Forwarder {
	t.Helper()
	return forwarder(t, func(w http.ResponseWriter, r *http.Request) {
		upgrader := websocket.Upgrader{Subprotocols: []string{"SPDY/3.1+portforward.k8s.io"}}
		conn, err := upgrader.Upgrade(w, r, nil)
		if err != nil {
			t.Error(err)
			return
		}
		session, err := spdy.NewServerConnection(portforward.NewTunnelingConnection("kubelet", conn), streams(t, forward))
		if err != nil {
			t.Error(err)
			return
		}
		<-session.CloseChan()
	})
}

// forwarder asks an API server that answers like this.
func forwarder(t *testing.T, answer http.HandlerFunc) *Forwarder {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if want := "/api/v1/namespaces/sallyport/pods/gw-0/portforward"; r.URL.String() != want {
			t.Errorf("asked for %s, want %s", r.URL, want)
		}
		if got := r.Header.Get("Authorization"); got != "Bearer secret" {
			t.Errorf("authorization %q", got)
		}
		answer(w, r)
	}))
	t.Cleanup(server.Close)
	// As the programs do: the first connect sets client-go's logger, which a forward reads.
	client, err := connect(&rest.Config{Host: server.URL, BearerToken: "secret"}, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	f, err := NewForwarder(client.Config())
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// streams pairs the two of a connection, of which that for problems comes first.
func streams(t *testing.T, forward func(stream io.ReadWriter) error) httpstream.NewStreamHandler {
	var problem httpstream.Stream
	return func(stream httpstream.Stream, replied <-chan struct{}) error {
		if got := stream.Headers().Get("port"); got != "9871" {
			t.Errorf("forward to port %q", got)
		}
		if stream.Headers().Get("streamType") == "error" {
			problem = stream
			return nil
		}
		go func() {
			<-replied
			if err := forward(stream); err != nil {
				fmt.Fprint(problem, err)
			}
			problem.Close()
			stream.Close()
		}()
		return nil
	}
}

func TestForwarderGetsLargeAnswersFromAPodsPort(t *testing.T) {
	body := strings.Repeat("0123456789abcdef", 20_000) // longer than any one message
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/status" {
			http.Error(w, "no such page", http.StatusNotFound)
			return
		}
		fmt.Fprint(w, body)
	}))
	defer web.Close()
	f := kubelet(t, func(stream io.ReadWriter) error {
		conn, err := net.Dial("tcp", strings.TrimPrefix(web.URL, "http://"))
		if err != nil {
			return err
		}
		defer conn.Close()
		go func() { _, _ = io.Copy(conn, stream) }()
		_, err = io.Copy(stream, conn)
		return err
	})
	got, err := f.Get(t.Context(), "sallyport", "gw-0", 9871, "/status")
	if err != nil || string(got) != body {
		t.Errorf("%d bytes of %d: %v", len(got), len(body), err)
	}
	if _, err := f.Get(t.Context(), "sallyport", "gw-0", 9871, "/nothing"); err == nil || !strings.Contains(err.Error(), "404 Not Found: no such page") {
		t.Errorf("error %v", err)
	}
}

func TestForwarderCarriesBothWays(t *testing.T) {
	f := kubelet(t, func(stream io.ReadWriter) error {
		_, err := io.Copy(stream, stream)
		return err
	})
	conn, err := f.Dial(t.Context(), "sallyport", "gw-0", 9871)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	long := strings.Repeat("0123456789abcdef", 10_000) // more than one message takes
	go func() { _, _ = io.WriteString(conn, long) }()
	got := make([]byte, len(long))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != long {
		t.Errorf("not what was sent: %v", err)
	}
}

func TestForwarderEndsWithTheContext(t *testing.T) {
	f := kubelet(t, func(stream io.ReadWriter) error {
		_, err := io.Copy(io.Discard, stream)
		return err
	})
	ctx, cancel := context.WithCancel(t.Context())
	conn, err := f.Dial(ctx, "sallyport", "gw-0", 9871)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	cancel()
	if n, err := conn.Read(make([]byte, 1)); err == nil {
		t.Errorf("read %d bytes", n)
	}
}

func TestForwarderSaysWhatTheKubeletSays(t *testing.T) {
	f := kubelet(t, func(io.ReadWriter) error { return errors.New("connect: connection refused") })
	if _, err := f.Get(t.Context(), "sallyport", "gw-0", 9871, "/status"); err == nil || !strings.Contains(err.Error(), "port 9871: connect: connection refused") {
		t.Errorf("error %v", err)
	}
}

func TestForwarderDoesNotWaitForAPodThatHangs(t *testing.T) {
	f := kubelet(t, func(stream io.ReadWriter) error {
		_, err := io.Copy(io.Discard, stream) // until the client goes away
		return err
	})
	ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, errors.New("no answer in time"))
	defer cancel()
	if _, err := f.Get(ctx, "sallyport", "gw-0", 9871, "/status"); err == nil || !strings.Contains(err.Error(), "no answer in time") {
		t.Errorf("error %v", err)
	}
}

func TestForwarderGivesUpAnAPIServerThatHangs(t *testing.T) {
	hung := make(chan struct{})
	f := forwarder(t, func(http.ResponseWriter, *http.Request) { <-hung })
	t.Cleanup(func() { close(hung) }) // before the server ends
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("no answer in time"))
	if _, err := f.Dial(ctx, "sallyport", "gw-0", 9871); err == nil || !strings.Contains(err.Error(), "pod sallyport/gw-0: no answer in time") {
		t.Errorf("error %v", err)
	}
}

func TestForwarderSpeaksSPDYWhereWebSocketsAreRefused(t *testing.T) {
	f := forwarder(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			http.Error(w, "no WebSocket here", http.StatusBadRequest)
			return
		}
		if _, err := httpstream.Handshake(r, w, []string{"portforward.k8s.io"}); err != nil {
			t.Error(err)
			return
		}
		echo := streams(t, func(stream io.ReadWriter) error {
			_, err := io.Copy(stream, stream)
			return err
		})
		<-spdy.NewResponseUpgrader().UpgradeResponse(w, r, echo).CloseChan()
	})
	conn, err := f.Dial(t.Context(), "sallyport", "gw-0", 9871)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "hello"); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 5)
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != "hello" {
		t.Errorf("got %q: %v", got, err)
	}
}

// A kubeconfig may name a proxy (proxy-url).
func TestForwarderGoesByTheProxy(t *testing.T) {
	f := kubelet(t, func(stream io.ReadWriter) error {
		_, err := io.Copy(stream, stream)
		return err
	})
	var asked atomic.Int32
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		there, err := net.Dial("tcp", r.Host)
		if err != nil || r.Method != http.MethodConnect {
			http.Error(w, fmt.Sprint(r.Method, err), http.StatusBadGateway)
			return
		}
		defer there.Close()
		here, buffered, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer here.Close()
		fmt.Fprint(here, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(there, buffered) }()
		_, _ = io.Copy(here, there)
	}))
	defer proxy.Close()
	f.config.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
	conn, err := f.Dial(t.Context(), "sallyport", "gw-0", 9871)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "hello"); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(conn, make([]byte, 5)); err != nil || asked.Load() != 1 {
		t.Errorf("the proxy was asked %d times: %v", asked.Load(), err)
	}
}

func TestForwarderTellsThatItIsForbidden(t *testing.T) {
	f := forwarder(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"Forbidden","code":403,"message":"pods \"gw-0\" is forbidden: User \"eve\" cannot get resource \"pods/portforward\""}`)
	})
	_, err := f.Get(t.Context(), "sallyport", "gw-0", 9871, "/status")
	if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "pods/portforward") {
		t.Errorf("error %v", err)
	}
}
