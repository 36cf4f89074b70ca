package server

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/credential"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// guard protects the endpoints that reveal pods, nodes and problems. It allows clients on this host, and remote clients that
// present the token. Its value is the path of the token file, or "" if there is none.
type guard string

// minTokenLength keeps a token from being guessed.
const minTokenLength = 16

// maxTokenFileSize is the size limit of the token file, in bytes.
const maxTokenFileSize = 64 << 10

// token reads the token. It is called for every remote request, so that a new token takes effect immediately.
func (g guard) token() (string, error) {
	text, err := safefile.Read(string(g), maxTokenFileSize)
	if err != nil {
		return "", fmt.Errorf("--http-token-file: %w", err)
	}
	token := credential.Token(string(text))
	if len(token) < minTokenLength || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", fmt.Errorf("--http-token-file %s: give one line of at least %d characters without spaces: head -c 24 /dev/urandom | base64", g, minTokenLength)
	}
	return token, nil
}

// ReadToken returns the token in a file of --http-token-file.
func ReadToken(file string) (string, error) { return guard(file).token() }

// check returns an error if a token file is configured but has no valid token.
func (g guard) check() error {
	if g == "" {
		return nil
	}
	_, err := g.token()
	return err
}

// TokenProblems returns a problem if the file no longer has a valid token. An empty file name is no problem.
func TokenProblems(file string) []cluster.Problem {
	err := guard(file).check()
	if err == nil {
		return nil
	}
	return []cluster.Problem{cluster.TokenFileUnreadable.On(cluster.Object{Name: "HTTP endpoint"},
		err.Error()+": restore the file; until then, other hosts cannot read the paths that show pod names")}
}

// Reasons for refusing a request.
var (
	errNoTokenFile     = errors.New("this path shows pods and partners, so only its own host may read it: use kubectl sallyport or --http ssh://HOST, or give both sides --http-token-file")
	errTokenUnreadable = errors.New("the gateway cannot read --http-token-file, so it rejects requests from other hosts: run sallyport status on its host for the cause")
	errToken           = errors.New("give the token of --http-token-file: Authorization: Bearer TOKEN")
	errHostname        = errors.New("use an IP address or localhost in the URL, or give the token of --http-token-file: other hostnames are rejected to prevent DNS rebinding")
	errCrossSite       = errors.New("cross-site requests are not allowed")
)

// admit returns an error if the request must be refused.
func (g guard) admit(r *http.Request) error {
	if fromThisHost(r) {
		switch {
		// A browser on this host also runs other sites' scripts. They must not read this endpoint through a name of
		// theirs that resolves to loopback (DNS rebinding).
		case !isSafeHostHeader(r.Host) && g.checkToken(r) != nil:
			return errHostname
		case r.Header.Get("Sec-Fetch-Site") == "cross-site":
			return errCrossSite
		}
		return nil
	}
	if g == "" {
		return errNoTokenFile
	}
	return g.checkToken(r)
}

// checkToken returns an error unless the request carries the token.
func (g guard) checkToken(r *http.Request) error {
	if g == "" {
		return errToken
	}
	want, err := g.token()
	if err != nil {
		return errTokenUnreadable // err would reveal the file's path
	}
	given, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	a, b := sha256.Sum256([]byte(given)), sha256.Sum256([]byte(want)) // equal lengths hide the token's length
	if !ok || subtle.ConstantTimeCompare(a[:], b[:]) != 1 {
		return errToken
	}
	return nil
}

// errLocalProgramOnly is the reply to a request that localProgramOnly refuses.
var errLocalProgramOnly = errors.New("a change must be requested from the gateway's own host, by IP address, and not from a browser: run sallyport handover or sallyport alone there")

// localProgramOnly protects the endpoints that change something. It is stricter than the guard for reading: the request must
// come from a program on this host, and not from a web page in a browser here. So the request must have:
//   - the custom header HandoverHeader, which a browser does not let another site's page set
//   - no Origin or Sec-Fetch-Site, which browsers add to a POST
//   - a safe Host, because another site may make its own name resolve to this host (DNS rebinding)
func localProgramOnly(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		isFromBrowser := r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != ""
		isLocal := fromThisHost(r) && isSafeHostHeader(r.Host)
		if !isLocal || r.Header.Get(HandoverHeader) == "" || isFromBrowser {
			http.Error(w, errLocalProgramOnly.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	}
}

// refuseRebinding rejects a local client whose Host header has a foreign hostname (DNS rebinding). It allows remote clients,
// because the endpoints that it wraps reveal no pod names.
func refuseRebinding(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if fromThisHost(r) && !isSafeHostHeader(r.Host) {
			http.Error(w, errHostname.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	}
}

// fromThisHost reports whether a request originates on this host. A request that a local proxy forwards counts as
// remote.
func fromThisHost(r *http.Request) bool {
	isProxied := r.Header.Get("X-Forwarded-For") != "" || r.Header.Get("Forwarded") != "" || r.Header.Get("Via") != ""
	return local(r) && !isProxied
}

// isSafeHostHeader reports whether a Host header is an IP address, localhost or this host's own name: no other site controls
// those.
func isSafeHostHeader(hostPort string) bool {
	name, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		name = hostPort
	}
	if _, err = netip.ParseAddr(strings.Trim(name, "[]")); err == nil || name == "localhost" {
		return true
	}
	own, err := os.Hostname()
	return err == nil && strings.EqualFold(name, own)
}

// protect wraps an endpoint that has sensitive data, and serves only the requests that admit accepts.
func (g guard) protect(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch err := g.admit(r); {
		case err == nil:
			next.ServeHTTP(w, r)
		case errors.Is(err, errToken):
			w.Header().Set("WWW-Authenticate", `Bearer realm="sallyport"`)
			http.Error(w, err.Error(), http.StatusUnauthorized)
		default:
			http.Error(w, err.Error(), http.StatusForbidden)
		}
	}
}

// protectStream is like protect, for a long-lived response. It ends the request when admit no longer accepts it, as after a
// change of the token.
func (g guard) protectStream(next http.Handler) http.HandlerFunc {
	return g.protect(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		var checking sync.WaitGroup
		defer checking.Wait()
		defer cancel()
		checking.Go(func() {
			defer cancel()
			for ctx.Err() == nil && g.admit(r) == nil {
				reconcile.Pause(ctx, time.Second)
			}
		})
		next.ServeHTTP(w, r.WithContext(ctx))
	}))
}

// protectPage serves the status page's HTML without a token: the HTML has no data, and prompts for the token when it needs one.
// Remote clients are refused if no token file is configured.
func (g guard) protectPage(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !fromThisHost(r) && g == "" {
			http.Error(w, errNoTokenFile.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	}
}
