package syncer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/cluster/allowlist/endpoint"
	"github.com/sallyport/sallyport/internal/safefile"
)

const (
	// longPollWait is how long a gateway may delay its answer while the list does not change.
	longPollWait = 20 * time.Second
	// answerTimeout is how long an answer may take beyond the wait that the request has asked for.
	answerTimeout = 5 * time.Second
	// askEvery is the least time between two requests.
	askEvery = 100 * time.Millisecond
	// maxBackoff is the longest pause when no gateway answers.
	maxBackoff = 5 * time.Second
	// maxAnswerBytes is how much of an answer is read.
	maxAnswerBytes = 16 << 20
	// maxRedirects is the limit of net/http, which a CheckRedirect replaces.
	maxRedirects = 10
)

// Gateways gets the allowlist (the VIPs that an external firewall must allow) from the gateways of one cluster, over HTTP. It
// long-polls one gateway, and moves to the next when that one fails or says that its list may be out of date (List.Doubt).
type Gateways struct {
	urls   []string
	client *http.Client
	log    *slog.Logger
	failed map[string]string // the error last logged for each URL that is failing
}

// NewGateways takes the gateways' URLs, such as http://192.0.2.1:9873. caFile, if not empty, has the certificate of the
// authority to trust for https instead of the host's.
func NewGateways(urls []string, caFile string, log *slog.Logger) (*Gateways, error) {
	g := &Gateways{log: log, failed: map[string]string{}}
	var errs []error
	for _, text := range urls {
		u, err := url.Parse(text)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || u.RawQuery != "" || u.Fragment != "" {
			errs = append(errs, fmt.Errorf("--url %s: give one such as http://192.0.2.1:9873", text))
			continue
		}
		if u.Path == "" || u.Path == "/" {
			u.Path = endpoint.Path
		}
		g.urls = append(g.urls, u.String())
	}
	if len(urls) == 0 {
		errs = append(errs, errors.New("--url is missing: give the address of each gateway, such as http://192.0.2.1:9873"))
	}
	t := http.DefaultTransport.(*http.Transport).Clone()
	// Keep-alives detect a gateway whose host died during a long poll.
	t.DialContext = (&net.Dialer{Timeout: 3 * time.Second, KeepAliveConfig: net.KeepAliveConfig{
		Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 3,
	}}).DialContext
	if caFile != "" {
		pem, err := safefile.ReadFileOrPipe(caFile, maxAnswerBytes)
		roots := x509.NewCertPool()
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("--ca-file: %w", err))
		case !roots.AppendCertsFromPEM(pem):
			errs = append(errs, fmt.Errorf("--ca-file %s: contains no certificate: give a PEM file", caFile))
		}
		t.TLSClientConfig = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
	}
	g.client = &http.Client{Transport: t, CheckRedirect: checkRedirect}
	return g, errors.Join(errs...)
}

// checkRedirect keeps a request for an https URL on TLS.
func checkRedirect(next *http.Request, earlier []*http.Request) error {
	switch {
	case earlier[0].URL.Scheme == "https" && next.URL.Scheme != "https":
		return errors.New("it redirects to plain HTTP: correct the reverse proxy")
	case len(earlier) >= maxRedirects:
		return errors.New("it redirects in a loop: correct the reverse proxy")
	}
	return nil
}

// ForgeableURL returns a URL for which anybody on the network path could answer, or "" if there is none.
func (g *Gateways) ForgeableURL() string {
	for _, text := range g.urls {
		u, _ := url.Parse(text) // NewGateways has checked it
		local := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
		if u.Scheme != "https" && !local {
			return u.Redacted()
		}
	}
	return ""
}

// Fetch gets the list once. It asks one gateway after another until one returns a list without a Doubt. If none does, Fetch
// returns the first list that it got.
func (g *Gateways) Fetch(ctx context.Context) (allowlist.List, error) {
	var doubtful *allowlist.List
	var errs []error
	for _, u := range g.urls {
		l, _, err := g.get(ctx, u, "", 0)
		switch {
		case err != nil:
			errs = append(errs, err)
		case l.Doubt == "":
			return *l, nil
		case doubtful == nil:
			doubtful = l
		}
	}
	if doubtful != nil {
		return *doubtful, nil
	}
	return allowlist.List{}, errors.Join(errs...)
}

// Run calls deliver with the list, and again whenever the list changes, until the context ends.
func (g *Gateways) Run(ctx context.Context, deliver func(allowlist.List)) error {
	defer g.client.CloseIdleConnections()
	tag, doubt, failures := "", "", 0
	wait := time.Duration(0) // a gateway that was not asked yet answers at once
	for i := 0; ; {
		began := time.Now()
		list, newTag, err := g.get(ctx, g.urls[i], tag, wait)
		if ctx.Err() != nil {
			return nil
		}
		g.logChange(g.urls[i], err)
		if list != nil {
			tag, doubt = newTag, list.Doubt
			deliver(*list)
		}
		pause := askEvery
		switch {
		case err == nil && doubt == "":
			// A quick "not modified" means that the server ignores the wait, and so does not support long polling.
			if list == nil && wait > 0 && time.Since(began) < time.Second {
				pause = time.Second
			}
			wait, failures = longPollWait, 0
		default: // the next gateway may have a better answer
			i, wait = (i+1)%len(g.urls), 0
			// Back off exponentially after each full round in which no gateway gave a list without a Doubt.
			if failures++; failures%len(g.urls) == 0 {
				pause = min(askEvery<<min(failures/len(g.urls), 10), maxBackoff)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

// logChange logs a gateway's failure or recovery, once for each change.
func (g *Gateways) logChange(u string, err error) {
	before := g.failed[u]
	switch {
	case err == nil && before != "":
		delete(g.failed, u)
		g.log.Info("gateway answers again", "url", u)
	case err != nil && err.Error() != before:
		g.failed[u] = err.Error()
		g.log.Warn("gateway does not answer, trying the next one", "url", u, "error", err)
	}
}

// get asks one gateway, and returns its list and ETag. The list is nil if its ETag is still tag. wait is how long the gateway
// may wait for a change before it answers.
func (g *Gateways) get(ctx context.Context, u, tag string, wait time.Duration) (*allowlist.List, string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, wait+answerTimeout, fmt.Errorf("no answer within %v", wait+answerTimeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s?format=%s&wait=%d", u, allowlist.JSON, int(wait.Seconds())), nil)
	if err != nil {
		return nil, "", fmt.Errorf("--url %s: %w", u, err)
	}
	req.Header.Set("If-None-Match", tag)
	resp, err := g.client.Do(req)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		var where *url.Error
		if errors.As(err, &where) { // unwrap it: its text repeats the URL, with the query
			err = where.Err
		}
		return nil, "", fmt.Errorf("ask %s for its list: %w", u, withoutAddrs(err))
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotModified && tag != "" {
		return nil, tag, nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes))
	if err != nil {
		return nil, "", fmt.Errorf("read the list of %s: %w", u, withoutAddrs(err))
	}
	if resp.StatusCode != http.StatusOK {
		return nil, "", fmt.Errorf("%s answers %s: %.200q", u, resp.Status, body)
	}
	list, err := allowlist.Decode(body)
	if err != nil {
		return nil, "", fmt.Errorf("%s: %w", u, err)
	}
	return &list, resp.Header.Get("ETag"), nil
}

// withoutAddrs strips the addresses from a network error. The local port differs with each attempt, which would make a
// repeated error look new.
func withoutAddrs(err error) error {
	var op *net.OpError
	if errors.As(err, &op) {
		return op.Err
	}
	return err
}
