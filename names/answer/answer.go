// Package answer is the name server that an agent runs for the pods of its node. It answers for the host names in
// routes, and only with addresses that the node's kernel already steers.
package answer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/places"
	"github.com/sallyport/sallyport/names"
	"github.com/sallyport/sallyport/names/lookup"
)

const (
	// mostRecords fit into an answer of the size that every resolver takes (RFC 1035, 4.2.1).
	mostRecords = 8
	// shortestTTL and longestTTL bound the TTL of an answer, in seconds.
	shortestTTL, longestTTL = 5, 30
	// askTimeout is how long a pod waits for the first lookup of a name under a wildcard.
	askTimeout = 2 * time.Second
	// mostQuestions are answered at a time, and mostOfOnePod of them for any one pod.
	mostQuestions, mostOfOnePod = 1024, 64
)

// Server answers pods' DNS questions.
type Server struct {
	// InForce returns the names of a VIP whose addresses the kernel steers.
	InForce func(vip netip.Addr) (names.Book, uint64, <-chan struct{})
	// Ask makes the VIP's holder resolve a name under a wildcard, or keep it longer. It returns when the name's
	// addresses are in force.
	Ask func(ctx context.Context, vip netip.Addr, name string) error
	// Others answers the questions that are not for the addresses of a route's host.
	Others lookup.Resolver
	Log    *slog.Logger

	view   atomic.Pointer[view]
	places *places.Places
	counts [3]atomic.Uint64
}

// Counts of questions, by what became of them.
type Counts struct {
	Answered uint64 `json:"answered"`
	Passed   uint64 `json:"passed"` // to the cluster's DNS
	Failed   uint64 `json:"failed"` // the name had no addresses
}

// Counts returns the counts since the start.
func (s *Server) Counts() Counts {
	return Counts{Answered: s.counts[0].Load(), Passed: s.counts[1].Load(), Failed: s.counts[2].Load()}
}

// view holds the routes whose names are answered, and the pods that use them.
type view struct {
	routes []cluster.PlannedRoute
	pods   map[netip.Addr][]int // the known pods of this node, each with its indexes into routes
}

// New initialises s and returns it. It passes all questions on until Learn is called.
func New(s *Server) *Server {
	s.places = places.New(mostQuestions, mostOfOnePod)
	s.view.Store(&view{})
	return s
}

// Learn sets the routes and pods to answer for. known lists all pods of the node, selected or not.
func (s *Server) Learn(plan cluster.Plan, known []netip.Addr) {
	v := &view{routes: plan.Routes, pods: make(map[netip.Addr][]int, len(known))}
	for _, a := range known {
		v.pods[a] = nil
	}
	for _, p := range plan.Pods {
		v.pods[p.Addr] = p.Routes
	}
	s.view.Store(v)
}

// Run answers at one address until the context ends.
func (s *Server) Run(ctx context.Context, at netip.AddrPort) error {
	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
	if err != nil {
		return fmt.Errorf("listen for --names-port: %w", err)
	}
	server := &dns.Server{PacketConn: socket, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) { s.serve(ctx, w, q) })}
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	if err := server.ActivateAndServe(); err != nil && ctx.Err() == nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("answer questions for names at %s: %w", at, err)
	}
	return nil
}

func (s *Server) serve(ctx context.Context, w dns.ResponseWriter, question *dns.Msg) {
	from, err := netip.ParseAddrPort(w.RemoteAddr().String())
	if err != nil || question.Response || len(question.Question) != 1 {
		return
	}
	leave := s.places.Take(from.Addr())
	if leave == nil { // too many at once: the pod will ask again
		return
	}
	defer leave()
	answer := s.Answer(ctx, from.Addr().Unmap(), question)
	size := dns.MinMsgSize
	if edns := question.IsEdns0(); edns != nil {
		size = max(size, int(edns.UDPSize()))
		if answer.IsEdns0() == nil {
			answer.SetEdns0(edns.UDPSize(), edns.Do())
		}
	}
	answer.Truncate(size)
	if err := w.WriteMsg(answer); err != nil {
		s.Log.Debug("an answer was not sent", "pod", from.Addr(), "error", err)
	}
}

// Answer returns the answer to a pod's question.
func (s *Server) Answer(ctx context.Context, pod netip.Addr, question *dns.Msg) *dns.Msg {
	q := question.Question[0]
	name := strings.TrimSuffix(strings.ToLower(q.Name), ".")
	answer := new(dns.Msg).SetReply(question)
	answer.RecursionAvailable = true
	route, is := s.view.Load().route(pod, name)
	if !is || !asksForAddresses(q) {
		return s.forward(ctx, question, answer)
	}
	if q.Qtype != dns.TypeA && q.Qtype != dns.TypeAAAA {
		s.counts[0].Add(1)
		return answer // a client that gets no alias asks for the addresses next
	}
	found, some := s.find(ctx, route, name, q.Qtype == dns.TypeAAAA)
	if !some {
		s.counts[2].Add(1)
		return answer.SetRcode(question, dns.RcodeServerFailure)
	}
	s.counts[0].Add(1)
	for _, a := range found.addrs {
		header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET, Ttl: found.ttl}
		if q.Qtype == dns.TypeA {
			answer.Answer = append(answer.Answer, &dns.A{Hdr: header, A: a.AsSlice()})
		} else {
			answer.Answer = append(answer.Answer, &dns.AAAA{Hdr: header, AAAA: a.AsSlice()})
		}
	}
	return answer
}

// asksForAddresses reports whether a question's answer could lead to addresses. For a route's host, such a question is
// never passed on.
func asksForAddresses(q dns.Question) bool {
	return q.Qclass == dns.ClassINET && slices.Contains([]uint16{dns.TypeA, dns.TypeAAAA, dns.TypeHTTPS, dns.TypeSVCB, dns.TypeCNAME, dns.TypeANY}, q.Qtype)
}

func (s *Server) forward(ctx context.Context, question, answer *dns.Msg) *dns.Msg {
	s.counts[1].Add(1)
	others, _, err := s.Others.Exchange(ctx, question)
	if err != nil {
		s.Log.Debug("a question was passed on in vain", "name", question.Question[0].Name, "error", err)
		return answer.SetRcode(question, dns.RcodeServerFailure)
	}
	return others
}

// route returns the pod's route that has the name. For a pod that is not known yet, any route counts.
func (v *view) route(pod netip.Addr, name string) (cluster.PlannedRoute, bool) {
	takes := func(r cluster.PlannedRoute) bool {
		return slices.ContainsFunc(r.Hosts, func(h string) bool { return cluster.HostTakes(h, name) })
	}
	own, known := v.pods[pod]
	if !known {
		i := slices.IndexFunc(v.routes, takes)
		if i < 0 {
			return cluster.PlannedRoute{}, false
		}
		return v.routes[i], true
	}
	for _, r := range own {
		if takes(v.routes[r]) {
			return v.routes[r], true
		}
	}
	return cluster.PlannedRoute{}, false
}

type records struct {
	addrs []netip.Addr
	ttl   uint32
}

// find returns the name's current, steered addresses of one family. It reports false if neither family has any.
func (s *Server) find(ctx context.Context, route cluster.PlannedRoute, name string, v6 bool) (records, bool) {
	n := s.name(route.VIP, name)
	if n == nil || n.Unasked(time.Now()) {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		if err := s.Ask(ctx, route.VIP, name); err != nil && n == nil {
			s.Log.Debug("a partner's name has no addresses", "name", name, "error", err)
			return records{}, false
		}
		if n, route = s.name(route.VIP, name), s.newest(route); n == nil {
			return records{}, false
		}
	}
	out, some := records{ttl: min(max(n.TTL, shortestTTL), longestTTL)}, false
	for _, a := range n.Addresses {
		steered := slices.ContainsFunc(route.Destinations, func(d cluster.Destination) bool {
			return cluster.HostTakes(d.Host, name) && d.CIDR.Addr() == a.Addr
		})
		if !a.Current() || !steered {
			continue
		}
		some = true
		if a.Addr.Is6() == v6 && slices.ContainsFunc(route.VIPs(), func(vip netip.Addr) bool { return vip.Is6() == v6 }) {
			out.addrs = append(out.addrs, a.Addr)
		}
	}
	rand.Shuffle(len(out.addrs), func(i, j int) { out.addrs[i], out.addrs[j] = out.addrs[j], out.addrs[i] })
	out.addrs = out.addrs[:min(mostRecords, len(out.addrs))]
	return out, some
}

func (s *Server) name(vip netip.Addr, name string) *names.Name {
	book, _, _ := s.InForce(vip)
	return book.Names[name]
}

// newest returns the route as the current view has it.
func (s *Server) newest(route cluster.PlannedRoute) cluster.PlannedRoute {
	v := s.view.Load()
	if i := slices.IndexFunc(v.routes, func(r cluster.PlannedRoute) bool { return r.Name == route.Name }); i >= 0 {
		return v.routes[i]
	}
	return route
}
