// Package holderapi is the HTTP API of the gateway that holds a VIP, with its server and its client. Agents and standby
// gateways long-poll it for the holder's DNS cache: the addresses of the routes' FQDN destinations. Agents also use it to
// report their state, their problems and new pods. It listens at the VIP itself, because a machine that cannot reach the VIP
// has no use for the API.
package holderapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/internal/freebind"
	"github.com/sallyport/sallyport/internal/semaphore"
)

const (
	path = "/names"
	// pollTimeout is how long a request waits for a change.
	pollTimeout = 10 * time.Second
	// MaxPollGap is the longest gap between two polls of an agent that still counts as polling.
	MaxPollGap = 3 * pollTimeout
	// maxRequests limits the concurrent requests in total, and maxRequestsPerHost those from one source address. One machine
	// needs many: its agent and its gateway both poll, and the agent also asks to confirm DNS answers (Server.Confirm).
	maxRequests, maxRequestsPerHost = 8192, 512
	// readTimeout is how long a client may take to send a request or to read a response.
	readTimeout = 30 * time.Second
	// maxResponseBytes limits a response. It has room for a thousand hostnames with a thousand addresses each.
	maxResponseBytes = 128 << 20
	// maxHeaderBytes limits a request's URL and headers, which carry the arguments of Confirm.
	maxHeaderBytes = 32 << 10
)

// pollResponse is the response to a poll: the holder's DNS cache.
type pollResponse struct {
	Now time.Time `json:"now"` // by the holder's clock, like the cache's times
	// Partial means that the cache has only the hostnames that changed. A removed hostname is null.
	Partial bool `json:"partial"`
	dnscache.Cache
}

// Server is the holder's side of the API. The gateway supplies its data through the function fields.
type Server struct {
	// AppliedCache returns the VIP's DNS cache as it is applied in nftables, its version, and a channel that is closed when the
	// version changes.
	AppliedCache func(vip netip.Addr) (dnscache.Cache, uint64, <-chan struct{})
	// Confirm verifies a claim, which is a DNS answer that a node has seen. For that the holder resolves the hostname itself.
	// Confirm returns the hostname's cache entry once that is applied. It returns an error if no route of the VIP has the
	// hostname.
	Confirm func(ctx context.Context, vip netip.Addr, claim dnscache.Claim) (dnscache.Name, error)
	// OnPoll is called each time an agent polls. It may be nil.
	OnPoll func(vip, agent netip.Addr)
	// ServesCache reports whether this server currently serves a VIP's DNS cache. Each VIP has its own cache, and a client may
	// ask at one VIP for the cache of another, such as one without a holder. ServesCache may be nil, which means always.
	ServesCache func(vip netip.Addr) bool
	// Relay serves a node that lacks the address family of a VIP, and so cannot reach its holder. That node asks here instead.
	// Relay returns a new client for the holder, through which this server proxies the request. For any other node it returns
	// nil. The field may be nil.
	Relay func(vip, node netip.Addr) *Client
	// CannotReach is for the other side of Relay. It reports whether a node lacks this server's address family. Only then does
	// this server accept a proxied request in that node's name. It may be nil.
	CannotReach func(node netip.Addr) bool
	// Standbys returns the names of the gateways that may succeed this one. It may be nil.
	Standbys func() []string
	// OnNewPod handles a node's report of a new pod, and returns once the gateway allows the pod's traffic. from is the node's
	// address.
	OnNewPod func(ctx context.Context, from netip.Addr, pod cluster.Arrival) error
	Nodes    Nodes // handles the agents' periodic Hello, and their calls that list or delete their pods' conntrack entries
	Log      *slog.Logger

	requestLimit    *semaphore.Semaphore // limits concurrent requests
	encoded         encodedCaches        // the encoded DNS caches
	standbyVersions sync.Map             // by VIP: a *standbyVersions, with the cache version that each standby has
}

// Run serves the API for a VIP until the context ends. It listens on at, an address that moves with the VIP, even before this
// machine has that address.
func (s *Server) Run(ctx context.Context, vip netip.Addr, at netip.AddrPort) error {
	listener, err := freebind.Listen(ctx, at)
	if err != nil {
		return fmt.Errorf("listen for --names-port: %w", err)
	}
	defer listener.Close()
	// Some calls are only for nodes (onlyNodes), but a masqueraded pod has its node's address. Only a SYN that was not forwarded
	// can arrive with a TTL of 255, and a pod's SYN is forwarded by its node. So the kernel must save the SYNs for withTTL.
	if err := saveSYNs(listener); err != nil {
		return fmt.Errorf("listen for --names-port: %w", err)
	}
	s.requestLimit = semaphore.New(maxRequests, maxRequestsPerHost)
	mux := http.NewServeMux()
	serveVIP := func(w http.ResponseWriter, r *http.Request, from netip.Addr) { s.serve(w, r, from, vip) }
	mux.HandleFunc("GET "+path, s.limited(serveVIP))
	mux.HandleFunc("GET "+path+"/{vip}", s.relayed(s.limited(s.serveOrRelay)))
	mux.HandleFunc("PUT "+helloPath, s.limited(s.handleHello))
	mux.HandleFunc("GET "+connectionsPath, s.onlyNodes(at.Addr(), s.listConnections))
	mux.HandleFunc("POST "+lackingPath, s.onlyNodes(at.Addr(), s.findLacking))
	listEnded := func(w http.ResponseWriter, _ *http.Request, from netip.Addr) { s.listEnded(w, from, vip) }
	mux.HandleFunc("GET "+endedPath, s.onlyNodes(at.Addr(), listEnded))
	mux.HandleFunc("DELETE "+connectionsPath, s.onlyNodes(at.Addr(), s.forgetConnections))
	mux.HandleFunc("PUT "+podsPath, s.limited(s.handleNewPod))
	server := &http.Server{
		Handler: mux, MaxHeaderBytes: maxHeaderBytes, ReadHeaderTimeout: readTimeout, IdleTimeout: 2 * pollTimeout,
		ConnContext: withTTL, ErrorLog: slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the names of %s: %w", vip, err)
	}
	return nil
}

// limited wraps a handler so that it responds with 503 beyond maxRequests or maxRequestsPerHost concurrent requests.
func (s *Server) limited(serve func(w http.ResponseWriter, r *http.Request, from netip.Addr)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		from, _ := netip.ParseAddrPort(r.RemoteAddr)
		release := s.requestLimit.Acquire(from.Addr())
		if release == nil {
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many requests are waiting", http.StatusServiceUnavailable)
			return
		}
		defer release()
		serve(w, r, from.Addr().Unmap())
	}
}

// serve handles a GET of a VIP's DNS cache. It waits up to pollTimeout for a version other than the client's ETag. A request
// with the parameter "name" is a Confirm call instead.
func (s *Server) serve(w http.ResponseWriter, r *http.Request, from, vip netip.Addr) {
	if s.refuses(w, vip) {
		return
	}
	if r.URL.Query().Get("name") != "" {
		s.confirm(w, r, vip)
		return
	}
	if s.OnPoll != nil && r.UserAgent() == Agent {
		s.OnPoll(vip, from)
	}
	ctx, cancel := context.WithTimeout(r.Context(), pollTimeout)
	defer cancel()
	tag := r.Header.Get("If-None-Match")
	clientVersion, _ := strconv.ParseUint(strings.Trim(tag, `"`), 16, 64) // any other tag gets the whole cache
	standby, _ := url.QueryUnescape(r.Header.Get(standbyHeader))          // the client's name, if it is a standby gateway
	for {
		cache, version, updated := s.AppliedCache(vip)
		// A standby acknowledges a version by polling for the next one. A version later than ours is from another holder, and
		// acknowledges nothing.
		if standby != "" && s.Standbys != nil && clientVersion <= version {
			s.standbyVersionsOf(vip).acknowledge(standby, clientVersion)
		}
		if tag != tagOf(version) {
			var since uint64
			// A client with this header needs only the changes since its version. Otherwise since is 0, for the whole cache.
			if r.Header.Get(changesHeader) != "" {
				since = clientVersion
			}
			parts, version := s.encoded.encode(vip, cache, version, since)
			if r.UserAgent() == Agent && s.Standbys != nil {
				// Agents get a version only after the standbys. Otherwise a pod could be given an address that the next holder
				// would drop.
				s.standbyVersionsOf(vip).await(version)
			}
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("ETag", tagOf(version))
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(readTimeout))
			for _, part := range parts {
				_, _ = w.Write(part) // fails only if the client went away
			}
			return
		}
		select {
		case <-updated:
		case <-ctx.Done():
			w.WriteHeader(http.StatusNotModified)
			return
		}
		if s.refuses(w, vip) { // this gateway may have stood in for a VIP without a holder, which has got one during the wait
			return
		}
	}
}

func tagOf(version uint64) string { return strconv.Quote(strconv.FormatUint(version, 16)) }

// refuses reports whether this server does not serve the VIP's cache. If so, it has sent an error response.
func (s *Server) refuses(w http.ResponseWriter, vip netip.Addr) bool {
	if s.ServesCache == nil || s.ServesCache(vip) {
		return false
	}
	http.Error(w, "the holder has no route with an FQDN destination for this VIP", http.StatusServiceUnavailable)
	return true
}

// confirm handles Client.Confirm: it responds with the hostname's cache entry.
func (s *Server) confirm(w http.ResponseWriter, r *http.Request, vip netip.Addr) {
	query := r.URL.Query()
	claim := dnscache.Claim{Name: query.Get("name"), Targets: query["target"], Via: query.Get("via")}
	for _, text := range query["address"] {
		if addr, err := netip.ParseAddr(text); err == nil && claim.Family().Has(addr) {
			claim.Addrs = append(claim.Addrs, addr)
		}
	}
	record, err := s.Confirm(r.Context(), vip, claim)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(record) // fails only if the client went away
}
