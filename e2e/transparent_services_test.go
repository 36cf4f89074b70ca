package e2e

import (
	"bufio"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// How a Service at a VIP differs from one that kube-proxy serves.
var (
	_ = intend("No endpoint")
	_ = intend("Caller removed from the list")
	_ = intend("UDP flow to a terminating pod")
	_ = intend("Session affinity after a failover")
	_ = intend("Source address of a hairpin call")
)

const (
	servicesAtATime = 20                     // seeds that share a lab's steps
	sweepPause      = 500 * time.Millisecond // the least time between two sweeps of a gateway's conntrack table
	firstCalledPort = 40000                  // of the VIPs; each Service of a batch has the next one
)

var (
	serviceBackends = []string{unselected(1), selected(2), unselected(2), unselected(3)}
	serviceTargets  = []uint16{8001, 8002}
	// The conditions of an endpoint. One without any is ready, and "" is a pod that the selector does not match.
	endpointStates = []string{
		"ready: true", "ready: true", "ready: null", "", "", "ready: false, serving: false",
		"ready: false, serving: true, terminating: true", "ready: false, serving: false, terminating: true",
	}
)

// serviceState is a Service with its endpoints, and a model of what kube-proxy documents for it.
type serviceState struct {
	conditions []string // by backend
	target     uint16
	affinity   bool
	ranges     []netip.Prefix // of IPv4; the Service has their twins too
}

func (s *serviceState) String() string {
	return fmt.Sprintf("%v have %q, targetPort %d, affinity %t, source ranges %v", serviceBackends, s.conditions, s.target, s.affinity, s.ranges)
}

// change makes one random change.
func (s *serviceState) change(r *rand.Rand, nodeIP netip.Addr) {
	s.conditions = slices.Clone(s.conditions)
	switch r.IntN(10) {
	case 0: // another selector
		for i := range s.conditions {
			s.conditions[i] = endpointStates[r.IntN(len(endpointStates))]
		}
	case 1: // all ready pods are deleted at once
		for i, c := range s.conditions {
			if c != "" && !strings.Contains(c, "ready: false") {
				s.conditions[i] = "ready: false, serving: true, terminating: true"
			}
		}
	case 2:
		s.target = serviceTargets[0] + serviceTargets[1] - s.target
	case 3:
		s.affinity = !s.affinity
	case 4:
		all := []netip.Prefix{netip.PrefixFrom(partner, 32), netip.PrefixFrom(lab.PublicAddr, 32), lab.PodCIDR(1), lab.PodCIDR(3), netip.PrefixFrom(nodeIP, 32)}
		s.ranges = slices.DeleteFunc(all, func(netip.Prefix) bool { return r.IntN(2) == 0 })
	default:
		s.conditions[r.IntN(len(s.conditions))] = endpointStates[r.IntN(len(endpointStates))]
	}
}

// endpoints returns who gets new connections: the ready pods or, without any, the terminating ones that still serve.
func (s *serviceState) endpoints() []string {
	var ready, serving []string
	for i, c := range s.conditions {
		switch at := fmt.Sprint(serviceBackends[i], ":", s.target); {
		case c == "":
		case !strings.Contains(c, "ready: false"):
			ready = append(ready, at)
		case strings.Contains(c, "serving: true"):
			serving = append(serving, at)
		}
	}
	if len(ready) == 0 {
		return serving
	}
	return ready
}

// allows reports whether one of a caller's IPv4 addresses is within the source ranges.
func (s *serviceState) allows(addrs []netip.Addr) bool {
	return len(s.ranges) == 0 || slices.ContainsFunc(s.ranges, func(p netip.Prefix) bool { return slices.ContainsFunc(addrs, p.Contains) })
}

func (s *serviceState) manifests(w *world, name string, port uint16) string {
	var ranges []string
	for _, p := range s.ranges {
		ranges = append(ranges, fmt.Sprintf(`" %s", "%s "`, p, lab.TwinRange(p)))
	}
	text := fmt.Sprintf(`---
{apiVersion: v1, kind: Service, metadata: {name: %s, annotations: {sallyport.dev/egress-routes: payments}},
 spec: {type: LoadBalancer, loadBalancerClass: sallyport.dev/vip, sessionAffinity: %s, loadBalancerSourceRanges: [%s],
  ports: [{name: tcp, port: %d}, {name: udp, protocol: UDP, port: %[4]d}]}}
`, name, map[bool]string{true: "ClientIP", false: "None"}[s.affinity], strings.Join(ranges, ", "), port)
	for _, f := range families {
		var endpoints []string
		for i, c := range s.conditions {
			if c != "" {
				endpoints = append(endpoints, fmt.Sprintf(`{addresses: ["%s"], conditions: {%s}}`, inFamilyOf(f.vip, w.addrOf(serviceBackends[i])), c))
			}
		}
		text += fmt.Sprintf(`---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: %s-%s, labels: {kubernetes.io/service-name: %[1]s}}, addressType: %[3]s,
 ports: [{name: tcp, port: %d}, {name: udp, protocol: UDP, port: %[4]d}], endpoints: [%s]}
`, name, strings.ToLower(f.name), f.name, s.target, strings.Join(endpoints, ", "))
	}
	return text
}

func inFamilyOf(vip, four netip.Addr) netip.Addr {
	if vip.Is6() {
		return lab.Twin(four)
	}
	return four
}

// serveAsBackend has a pod answer each line or datagram with "POD:PORT CALLER".
func (w *world) serveAsBackend(pod string, port uint16) {
	ns, err := w.Namespace(pod)
	w.must(err)
	answer := func(from net.Addr) []byte {
		return fmt.Appendf(nil, "%s:%d %s\n", pod, port, netip.MustParseAddrPort(from.String()).Addr())
	}
	for _, f := range families {
		at := netip.AddrPortFrom(inFamilyOf(f.vip, w.addrOf(pod)), port).String()
		var tcp net.Listener
		var udp net.PacketConn
		w.must(ns.Do(func() error {
			if tcp, err = net.Listen("tcp", at); err == nil {
				udp, err = net.ListenPacket("udp", at)
			}
			return err
		}))
		w.t.Cleanup(func() { _, _ = tcp.Close(), udp.Close() })
		go func() {
			for c, err := tcp.Accept(); err == nil; c, err = tcp.Accept() {
				go func() {
					defer c.Close()
					for lines := bufio.NewScanner(c); lines.Scan(); {
						_, _ = c.Write(answer(c.RemoteAddr()))
					}
				}()
			}
		}()
		go func() {
			buf := make([]byte, 64)
			for n, from, err := udp.ReadFrom(buf); err == nil; n, from, err = udp.ReadFrom(buf) {
				_, _ = udp.WriteTo(slices.Concat(buf[:n-1], answer(from)), from)
			}
		}()
	}
}

// serviceCaller is a partner or a pod that calls one Service in one address family.
type serviceCaller struct {
	w     *world
	host  string
	node  int          // of a pod; 0 for a partner
	known []netip.Addr // the IPv4 addresses by which source ranges may allow it; the first is its own
	to    netip.AddrPort
	ports *atomic.Uint32 // counts the host's sockets: a reused source port would continue an earlier flow

	open map[string]net.Conn // by network: a connection that stays open over the changes
	with map[string]string   // by network: the endpoint of that connection
	last string              // the endpoint that affinity binds the caller to
}

func (c *serviceCaller) dial(network string, timeout time.Duration) (conn net.Conn, err error) {
	local := netip.AddrPortFrom(inFamilyOf(c.to.Addr(), c.known[0]), uint16(10000+c.ports.Add(1)%20000))
	d := net.Dialer{Timeout: timeout, LocalAddr: net.TCPAddrFromAddrPort(local)}
	if network == "udp" {
		d.LocalAddr = net.UDPAddrFromAddrPort(local)
	}
	ns, err := c.w.Namespace(c.host)
	if err != nil {
		return nil, err
	}
	err = ns.Do(func() error {
		conn, err = d.Dial(network, c.to.String())
		return err
	})
	return conn, err
}

// askBackend returns the answer to one request, or else what happened.
func askBackend(conn net.Conn, patience time.Duration) string {
	var nonce string // tells the answer to this datagram from a late one
	if _, udp := conn.(*net.UDPConn); udp {
		nonce = fmt.Sprint(rand.Uint64(), "=")
	}
	buf, end := make([]byte, 128), time.Now().Add(patience)
	for sent := false; time.Now().Before(end); sent = true {
		if !sent || nonce != "" {
			if _, err := conn.Write([]byte(nonce + "\n")); silent(err) { // TCP keepalives got no answer
				return noAnswer
			} else if err != nil {
				return err.Error()
			}
		}
		_ = conn.SetReadDeadline(time.Now().Add(min(patience, time.Second)))
		n, err := conn.Read(buf)
		if answer, ours := strings.CutPrefix(string(buf[:n]), nonce); err == nil && ours {
			return strings.TrimSpace(answer)
		} else if err != nil && !silent(err) {
			return err.Error()
		}
	}
	return noAnswer
}

const noAnswer = "nothing"

// call asks on a connection, or on a new one if it is nil. It returns the connection, the endpoint that answered, and
// an error if that is none of the expected ones.
func (c *serviceCaller) call(conn net.Conn, network string, expected []string) (net.Conn, string, error) {
	patience := 20 * time.Second // far longer than a stall of the machine; only a failing test waits for it
	if slices.Contains(expected, noAnswer) {
		patience = 200 * time.Millisecond
	}
	var err error
	if conn == nil {
		conn, err = c.dial(network, patience)
	}
	got := noAnswer
	if err == nil {
		got = askBackend(conn, patience)
	} else if !silent(err) {
		got = err.Error()
	}
	endpoint, seen, _ := strings.Cut(got, " ")
	if !slices.Contains(expected, endpoint) {
		return conn, "", fmt.Errorf("%s: answered by %q, want one of %q", network, got, expected)
	}
	source := c.known[0]
	if c.node != 0 && (c.w.Options.Cilium != "" || strings.HasPrefix(endpoint, fmt.Sprint("pod-", c.node))) { // "Source address of a hairpin call"
		source = lab.PodCIDR(c.node).Addr().Next()
	}
	if source = inFamilyOf(c.to.Addr(), source); endpoint != noAnswer && seen != source.String() {
		return conn, "", fmt.Errorf("%s: %s sees the caller as %s, want %s", network, endpoint, seen, source)
	}
	return conn, endpoint, nil
}

func hangUpOn(conn net.Conn) {
	if tcp, is := conn.(*net.TCPConn); is {
		_ = tcp.SetLinger(0)
	}
	if conn != nil {
		_ = conn.Close()
	}
}

// compare makes new calls and uses the open connections. It returns what differs from the model, by kind.
func (c *serviceCaller) compare(s *serviceState) map[string]error {
	found := map[string]error{}
	endpoints, allowed := s.endpoints(), s.allows(c.known)
	if !allowed || len(endpoints) == 0 { // "No endpoint": kube-proxy would reject
		endpoints = []string{noAnswer}
	}
	if !s.affinity || !slices.Contains(endpoints, c.last) {
		c.last = ""
	}
	fresh := func(network string) (net.Conn, string) {
		kind, expected := "new connection", endpoints
		if c.last != "" {
			kind, expected = "session affinity", []string{c.last}
		}
		conn, endpoint, err := c.call(nil, network, expected)
		if err != nil {
			found[kind] = err
		} else if s.affinity && endpoint != noAnswer {
			c.last = endpoint
		}
		return conn, endpoint
	}
	for _, network := range []string{"tcp", "udp"} {
		conn, endpoint := fresh(network)
		if c.open[network] == nil && conn != nil && (endpoint != noAnswer || network == "udp") {
			c.open[network], c.with[network] = conn, endpoint
			continue
		}
		if hangUpOn(conn); c.open[network] == nil {
			continue
		}
		expected := []string{c.with[network]}
		switch {
		case !allowed: // "Caller removed from the list"
			expected = endpoints
		case network == "tcp":
		case endpoints[0] == noAnswer: // kube-proxy documents nothing for this, and its releases differ
			expected = append(expected, noAnswer)
		case !slices.Contains(endpoints, c.with[network]): // includes "UDP flow to a terminating pod"
			expected = endpoints
		}
		_, now, err := c.call(c.open[network], network, expected)
		if err != nil {
			found["open "+network+" connection"] = err
		}
		if err != nil || now == noAnswer && network == "tcp" {
			hangUpOn(c.open[network])
			delete(c.open, network)
		}
		if now != noAnswer || !allowed || c.node != 0 { // a pod's UDP flow ends with its last endpoint
			c.with[network] = now
		}
	}
	return found
}

// serviceRun is the history of one seed's Service.
type serviceRun struct {
	seed    uint64
	random  *rand.Rand
	state   serviceState
	grew    bool // an endpoint has been added under affinity
	callers []*serviceCaller
}

func (w *world) newServiceRun(seed uint64, port uint16, ports map[string]*atomic.Uint32) *serviceRun {
	r := rand.New(rand.NewPCG(seed, 0))
	run := &serviceRun{seed: seed, random: r, state: serviceState{target: serviceTargets[0], affinity: r.IntN(2) == 0}}
	for range serviceBackends {
		run.state.conditions = append(run.state.conditions, endpointStates[r.IntN(4)])
	}
	for _, f := range families {
		add := func(host string, node int, known ...netip.Addr) {
			if ports[host] == nil {
				ports[host] = new(atomic.Uint32)
			}
			run.callers = append(run.callers, &serviceCaller{
				w: w, host: host, node: node, known: known, to: netip.AddrPortFrom(f.vip, port), ports: ports[host], open: map[string]net.Conn{}, with: map[string]string{},
			})
		}
		add(lab.PartnerHost, 0, partner)
		add(lab.PartnerHost, 0, lab.PublicAddr)
		for j, pod := range []string{selected(1), selected(2), unselected(3)} { // the last two are backends themselves
			if !w.Options.Cilium.HostRouting() { // docs/networks/cilium.md has the limits of such calls
				add(pod, j+1, w.addrOf(pod), w.NodeIP(j+1))
			}
		}
	}
	return run
}

// applyEverywhere writes manifests, and waits until every agent and gateway has applied them. A numbered mistake in
// the file tells: once a process reports the second of two, it has finished with the first. A gateway reports
// a view after its sweep, and no longer defers that sweep once sweepPause has passed.
func (w *world) applyEverywhere(text string, generation *int64) {
	for second := range 2 {
		time.Sleep(time.Duration(second) * sweepPause)
		*generation++
		mistake := fmt.Sprintf("generation%d.", *generation)
		w.must(w.Manifests.WriteText("services.yaml", text+fmt.Sprintf("---\n{apiVersion: v1, kind: Namespace, metadata: {name: %s}}\n", mistake)))
		for _, role := range []lab.Role{lab.Gateway, lab.Agent} {
			for j := 1; j <= w.Options.Nodes; j++ {
				w.await(func() error {
					s := w.status(role, j)
					if s.Apply.Error != "" || !slices.ContainsFunc(s.Problems, func(p cluster.Problem) bool { return strings.Contains(p.Message, mistake) }) {
						return fmt.Errorf("the %s on n%d has not applied generation %d: %s", role, j, *generation, s.Apply.Error)
					}
					return nil
				})
			}
		}
	}
}

// Each seed is a Service that changes at random. After each change, partners and pods call it by TCP and UDP in both
// families, on new connections and on open ones. They must observe what kube-proxy documents.
func TestTransparentCallbacks(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{GatewayArgs: unhurried, Everyday: true}, families)
	for j := 1; j <= w.Options.Nodes; j++ { // on a busy machine a UDP flow would otherwise expire between two steps
		ns, err := w.Namespace(lab.NodeName(j))
		w.must(err)
		w.must(ns.Sysctls("netfilter/nf_conntrack_udp_timeout=600", "netfilter/nf_conntrack_udp_timeout_stream=600"))
	}
	w.begin()
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`
vips: [%s, "%s"]
namespaceSelector: {}
destinations: [{cidr: %s/32}]
callbacks: [{from: [0.0.0.0/0, "::/0"], ports: [{port: %d, endPort: 65535}, {protocol: UDP, port: %[4]d, endPort: 65535}]}]`, theVIP, theVIP6, partner, firstCalledPort)))
	for _, pod := range serviceBackends {
		for _, port := range serviceTargets {
			w.serveAsBackend(pod, port)
		}
		if w.Options.Cilium != "" {
			continue
		}
		p, err := w.Pod(pod)
		w.must(err)
		// The bridge plugin's hairpinMode, without which a pod cannot reach itself through any Service.
		_, err = w.Exec(lab.NodeName(p.Node), "bridge", "link", "set", "dev", fmt.Sprint("lxc", p.Addr.As4()[3]), "hairpin", "on")
		w.must(err)
	}
	steps := 8 // the VIPs are handed over after half of them
	if testing.Short() {
		steps = 4
	}
	var generation int64
	ports, port := map[string]*atomic.Uint32{}, 0
	for batch := range slices.Chunk(seeds(t), servicesAtATime) {
		t.Log("seeds from", batch[0]) // checks ends a run that is silent for long
		var runs []*serviceRun
		for _, seed := range batch {
			runs, port = append(runs, w.newServiceRun(seed, uint16(firstCalledPort+port%20000), ports)), port+1
		}
		for step := range steps {
			var text string
			for _, run := range runs {
				before := run.state.endpoints()
				if step > 0 {
					run.state.change(run.random, w.NodeIP(2))
				}
				added := slices.ContainsFunc(run.state.endpoints(), func(e string) bool { return !slices.Contains(before, e) })
				run.grew = run.state.affinity && (run.grew || added)
				text += run.state.manifests(w, fmt.Sprint("seed-", run.seed), run.callers[0].to.Port())
			}
			w.applyEverywhere(text, &generation)
			w.compareServices(runs, fmt.Sprint("step ", step))
			if step == steps/2 {
				w.handOverServices(runs)
				w.compareServices(runs, fmt.Sprint("the handover after step ", step))
			}
		}
		for _, run := range runs {
			for _, c := range run.callers {
				hangUpOn(c.open["tcp"])
				hangUpOn(c.open["udp"])
			}
		}
		if t.Failed() {
			return
		}
	}
}

func (w *world) handOverServices(runs []*serviceRun) {
	for _, f := range families {
		holder := w.holderOf(f.vip)
		w.await(func() error {
			_, err := w.handOverOf(f.vip, holder)
			return err
		})
		w.holderOf(f.vip, w.Others(holder)...)
	}
	for _, run := range runs {
		for _, c := range run.callers {
			if run.grew && c.node == 0 { // "Session affinity after a failover"
				c.last = ""
			}
		}
	}
}

// compareServices has all callers call at once, and reports one difference of each kind for partners and for pods.
func (w *world) compareServices(runs []*serviceRun, when string) {
	var all sync.WaitGroup
	var mu sync.Mutex
	found := map[string]string{}
	for _, run := range runs {
		for _, c := range run.callers {
			all.Go(func() {
				differences := c.compare(&run.state)
				mu.Lock()
				defer mu.Unlock()
				for kind, err := range differences {
					kind += map[bool]string{true: " of a partner", false: " of a pod"}[c.node == 0]
					found[kind] = fmt.Sprintf("%s=%d, after %s: %s: %s (%s) to %s by %v\n\tthe Service: %s", seedsVariable, run.seed, when, kind, c.host, c.known[0], c.to, err, &run.state)
				}
			})
		}
	}
	all.Wait()
	for _, kind := range slices.Sorted(maps.Keys(found)) {
		w.t.Error(found[kind])
	}
}
