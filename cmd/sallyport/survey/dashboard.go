package survey

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"time"
)

// Dialer connects to ports on the loopback of pods.
type Dialer interface {
	Dial(ctx context.Context, namespace, pod string, port int) (io.ReadWriteCloser, error)
}

// Dashboard proxies requests to one gateway's status page, and switches to another gateway when that one does not
// answer.
type Dashboard struct {
	Config    Config // its Timeout limits how long a gateway may take to answer
	Cluster   Installation
	Dialer    Dialer
	Forwarder Forwarder // asks which gateways are holders
	// Gateway, a pod's or a node's name, selects the only gateway to use; "": one that answers, preferably a holder.
	Gateway string
	// OnPick, if not nil, is called with each newly picked gateway.
	OnPick func(Member)

	mu      sync.Mutex
	current *Member
	failed  map[string]bool // pods that did not answer; cleared when all have failed
}

// Pick returns the gateway in use, and first chooses one if there is none.
func (d *Dashboard) Pick(ctx context.Context) (Member, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current != nil {
		return *d.current, nil
	}
	ctx, cancel := context.WithTimeout(ctx, d.Config.Timeout)
	defer cancel()
	members, err := d.Config.members(ctx, d.Cluster)
	if err != nil {
		return Member{}, err
	}
	// A gateway outside the cluster has no pod to connect to.
	anyOutside := slices.ContainsFunc(members, func(m Member) bool { return m.Outside })
	wantsOutside := slices.ContainsFunc(members, func(m Member) bool { return m.Outside && m.Node == d.Gateway })
	members = slices.DeleteFunc(members, func(m Member) bool { return m.Outside || m.Program != "gateway" })
	if wantsOutside || (anyOutside && len(members) == 0) {
		return Member{}, errors.New("the page of an outside gateway cannot be forwarded: open http://HOST:9871/ in a browser, and give the token of the Helm value http.tokenSecret")
	}
	var names []string
	members = slices.DeleteFunc(members, func(m Member) bool {
		names = append(names, m.Pod)
		isWanted := d.Gateway == "" || d.Gateway == m.Pod || d.Gateway == m.Node
		return m.Problem != "" || !isWanted
	})
	if len(members) == 0 && d.Gateway != "" {
		return Member{}, fmt.Errorf("no running gateway is called %s or is on a node of that name: there are %s",
			d.Gateway, strings.Join(names, ", "))
	}
	if len(members) == 0 {
		return Member{}, fmt.Errorf("no gateway runs of %s: kubectl sallyport status shows why", strings.Join(names, ", "))
	}
	if len(members) > 1 {
		// An answer counts for more than readiness. A gateway without a quorum is not ready, and the pod on a dead node stays
		// ready for a while.
		members = slices.Concat(
			slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return !m.Ready }),
			slices.DeleteFunc(members, func(m Member) bool { return m.Ready }))
		Config{Timeout: d.Config.Timeout, AtOnce: len(members)}.askAll(ctx, members, d.Forwarder) // sets each member's Status
		slices.SortStableFunc(members, func(a, b Member) int { return b.heldInUse() - a.heldInUse() })
	}
	i := slices.IndexFunc(members, func(m Member) bool { return !d.failed[m.Pod] })
	if i < 0 { // all have failed: begin again
		d.failed, i = nil, 0
	}
	d.current = &members[i]
	if d.OnPick != nil {
		d.OnPick(members[i])
	}
	return members[i], nil
}

// heldInUse counts the VIPs that the gateway holds for routes. It returns -1 if the gateway did not answer. Pick prefers
// holders, because only they have the counters and problems of the VIPs' traffic.
func (m Member) heldInUse() (n int) {
	if m.Status == nil {
		return -1
	}
	for _, v := range m.Status.VIPs {
		if v.Held && !v.Free { // Free: no route uses the VIP
			n++
		}
	}
	return n
}

// markFailed marks the gateway as failed, so that Pick chooses another.
func (d *Dashboard) markFailed(m Member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current == nil || d.current.Pod != m.Pod {
		return
	}
	if d.failed == nil {
		d.failed = map[string]bool{}
	}
	d.current, d.failed[m.Pod] = nil, true
}

// Serve proxies requests for the page until the context ends. It forwards no other path: any program on this host can connect
// here, and the gateway would trust it like a program on the gateway's own host, because the request arrives on the pod's
// loopback. Serve returns when all its requests have ended.
func (d *Dashboard) Serve(ctx context.Context, listener net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var inFlight sync.WaitGroup
	defer inFlight.Wait()
	page := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		inFlight.Add(1)
		defer inFlight.Done()
		d.forward(w, r)
	})
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", page)
	mux.Handle("GET /events", page)
	server := &http.Server{
		Handler: mux, ReadHeaderTimeout: 5 * time.Second, BaseContext: func(net.Listener) context.Context { return ctx },
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("accept connections at %s: %w", listener.Addr(), err)
	}
	return nil
}

// forward proxies one request. It keeps the Host header, so that the gateway can check it.
func (d *Dashboard) forward(w http.ResponseWriter, r *http.Request) {
	m, err := d.Pick(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	proxy := httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", m.Pod
			for _, header := range []string{"Forwarded", "X-Forwarded-For"} { // keep them, so that the gateway treats a proxied request as remote
				r.Out.Header[header] = r.In.Header[header]
			}
		},
		Transport: roundTrip(func(r *http.Request) (*http.Response, error) { return d.ask(r, m) }),
		ErrorLog:  log.New(io.Discard, "", 0), // it would only log disconnected browsers and stopped gateways
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if r.Context().Err() == nil { // the browser is still there, so the gateway is at fault
				d.markFailed(m)
			}
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}
	proxy.ServeHTTP(w, r)
}

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// ask sends the request to a gateway over a new connection, which is closed with the response's body. The timeout
// bounds the wait for the response's head, because the kernel accepts connections for a gateway that hangs.
func (d *Dashboard) ask(r *http.Request, m Member) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	timer := time.AfterFunc(d.Config.Timeout, func() { cancel(fmt.Errorf("no answer within %v", d.Config.Timeout)) })
	defer timer.Stop()
	fail := func(err error) (*http.Response, error) {
		err = cmp.Or(context.Cause(ctx), err)
		cancel(nil)
		return nil, fmt.Errorf("gateway %s/%s on %s does not answer: %w", m.Namespace, m.Pod, m.Node, err)
	}
	pod, err := d.Dialer.Dial(ctx, m.Namespace, m.Pod, m.port)
	if err != nil {
		return fail(err)
	}
	context.AfterFunc(ctx, func() { pod.Close() })
	r.Close = true
	if err := r.Write(pod); err != nil {
		return fail(err)
	}
	answer, err := http.ReadResponse(bufio.NewReader(pod), r)
	if err != nil {
		return fail(err)
	}
	answer.Body = cancelBody{answer.Body, cancel}
	return answer, nil
}

// cancelBody is a body that is closed by cancelling its connection's context.
type cancelBody struct {
	io.Reader
	cancel context.CancelCauseFunc
}

func (b cancelBody) Close() error {
	b.cancel(nil)
	return nil
}
