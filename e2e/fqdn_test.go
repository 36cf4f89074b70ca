package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The cluster's DNS of these tests is on the last node, behind a Service as everywhere.
var clusterDNS = netip.MustParseAddr("10.96.0.10")

const (
	dnsPort    = 5300
	movingPort = 9443 // of the partner, on all its addresses
	theHost    = "api.partner.example"
)

// moving is a partner that answers at many addresses, and notes by which it was reached, and as whom.
type moving struct {
	mu   sync.Mutex
	seen map[netip.Addr]map[netip.Addr]int // by its own address
}

func (w *world) moving() *moving {
	w.t.Helper()
	ns, err := w.Namespace(lab.PartnerHost)
	w.must(err)
	m := &moving{seen: map[netip.Addr]map[netip.Addr]int{}}
	var l net.Listener
	w.must(ns.Do(func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprintf(":%d", movingPort))
		return err
	}))
	w.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			from, _ := netip.ParseAddrPort(c.RemoteAddr().String())
			at, _ := netip.ParseAddrPort(c.LocalAddr().String())
			m.mu.Lock()
			if m.seen[at.Addr().Unmap()] == nil {
				m.seen[at.Addr().Unmap()] = map[netip.Addr]int{}
			}
			m.seen[at.Addr().Unmap()][from.Addr().Unmap()]++
			m.mu.Unlock()
			fmt.Fprintln(c, from.Addr().Unmap())
			c.Close()
		}
	}()
	return m
}

// sources that it saw, at whichever address.
func (m *moving) sources() map[netip.Addr]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[netip.Addr]int{}
	for _, seen := range m.seen {
		for from, n := range seen {
			all[from] += n
		}
	}
	return all
}

// hosts is a lab with a route by its host, and a cluster's DNS that knows it.
func hosts(t *testing.T, o lab.Options, spec string) (*world, *lab.Zone) {
	o.Nodes = 3
	at := fmt.Sprintf("%s:%d", lab.OutsideAddr(o.Nodes), dnsPort)
	o.Env = append(o.Env, "SALLYPORT_NAMES_SERVER="+at)
	w := newWorld(t, o)
	z := lab.NewZone()
	if w.Options.Cilium != "" { // it delivers the responses of a pod past netfilter
		at = w.dnsPod(z, o.Nodes).String()
	}
	for j := 1; j <= o.Nodes; j++ {
		w.proxy(j, "nftables", service{"udp", clusterDNS, 53, at}, service{"tcp", clusterDNS, 53, at})
	}
	w.must(z.Serve(w.Lab, lab.NodeName(o.Nodes), atDNS(w, o.Nodes)))
	t.Cleanup(z.Close)
	w.must(w.Manifests.WriteRoute("payments", spec))
	return w, z
}

// atDNS is where the cluster's DNS answers behind its Service.
func atDNS(w *world, j int) netip.AddrPort { return netip.AddrPortFrom(w.NodeIP(j), dnsPort) }

const byHost = `
vip: 192.0.2.10
namespaceSelector: {}
destinations:
- {host: api.partner.example, ports: [{port: 9443}]}
- {host: "*.pay.example"}
`

// resolver is a pod's.
type resolver struct {
	w       *world
	conn    *dns.Conn
	timeout time.Duration
}

// lossy returns the resolver for questions that may get no answer: it gives them up.
func (r *resolver) lossy() *resolver { return &resolver{r.w, r.conn, lostAfter} }

// lostAfter is when a question or a connection is taken for lost, and tried again.
const lostAfter = 3 * time.Second

func (w *world) resolver(pod, network string) *resolver {
	return w.resolverAt(pod, network, clusterDNS)
}

func (w *world) resolverAt(pod, network string, server netip.Addr) *resolver {
	w.t.Helper()
	return w.resolverTo(pod, network, netip.AddrPortFrom(server, 53))
}

func (w *world) resolverTo(pod, network string, server netip.AddrPort) *resolver {
	w.t.Helper()
	p, err := w.Pod(pod)
	w.must(err)
	ns, err := w.Namespace(p.Name)
	w.must(err)
	var conn *dns.Conn
	w.must(ns.Do(func() (err error) {
		conn, err = dns.DialTimeout(network, server.String(), await.Limit)
		return err
	}))
	w.t.Cleanup(func() { conn.Close() })
	return &resolver{w, conn, await.Limit}
}

// ask one question, from the resolver's one port.
func (r *resolver) ask(name string, kind uint16) (*dns.Msg, error) {
	q := new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)
	client := dns.Client{Timeout: r.timeout}
	answer, _, err := client.ExchangeWithConn(q, r.conn)
	return answer, err
}

// addresses that a name has, or how DNS refuses.
func (r *resolver) addresses(name string) string {
	answer, err := r.ask(name, dns.TypeA)
	if err != nil {
		return err.Error()
	}
	if answer.Rcode != dns.RcodeSuccess {
		return dns.RcodeToString[answer.Rcode]
	}
	var all []string
	for _, rr := range answer.Answer {
		if a, is := rr.(*dns.A); is {
			all = append(all, a.A.String())
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

// both addresses of a name, IPv4 first, for which it asks at once from its one port, as musl does.
func (r *resolver) both(name string) (string, error) {
	_ = r.conn.SetDeadline(time.Now().Add(r.timeout))
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		if err := r.conn.WriteMsg(new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)); err != nil {
			return "", err
		}
	}
	var all []netip.Addr
	for range 2 {
		answer, err := r.conn.ReadMsg()
		if err != nil {
			return "", err
		}
		for _, rr := range answer.Answer {
			switch rr := rr.(type) {
			case *dns.A:
				all = append(all, netip.MustParseAddr(rr.A.String()))
			case *dns.AAAA:
				all = append(all, netip.MustParseAddr(rr.AAAA.String()))
			}
		}
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return fmt.Sprint(all), nil
}

// connect from a pod to the partner, which says as whom it sees it.
func (w *world) connect(pod string, to netip.Addr, timeout time.Duration) (string, error) {
	ns, err := w.Namespace(pod)
	if err != nil {
		return "", err
	}
	var c net.Conn
	err = ns.Do(func() (err error) {
		c, err = net.DialTimeout("tcp", netip.AddrPortFrom(to, movingPort).String(), timeout)
		return err
	})
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(timeout))
	said, err := bufio.NewReader(c).ReadString('\n')
	return strings.TrimSpace(said), err
}

func TestAPartnerByItsName(t *testing.T) {
	t.Parallel()
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
	z.Set(theHost, partner.String())
	z.Set("www.other.example", "198.51.100.1")
	z.Set("eu1.pay.example", lab.PublicAddr.String())
	z.Set("a.b.pay.example", "198.51.100.2")
	z.Set(theHost+".shop.svc.cluster.local", "198.51.100.3")
	w.begin()
	m := w.moving()
	pod := w.resolver(selected(3), "udp")
	w.await(func() error {
		if got := pod.lossy().addresses(theHost); got != partner.String() {
			return errors.New(got)
		}
		return nil
	})
	before := z.Questions("www.other.example")
	for _, q := range [][2]string{
		{"www.other.example", "198.51.100.1"}, {"API.Partner.Example", partner.String()}, {theHost + ".shop.svc.cluster.local", "198.51.100.3"},
		{"eu1.pay.example", lab.PublicAddr.String()}, {"a.b.pay.example", "198.51.100.2"}, {"none.other.example", "NXDOMAIN"}, {"none.pay.example", "NXDOMAIN"},
	} {
		if got := pod.addresses(q[0]); got != q[1] {
			t.Errorf("%s is %q, want %s", q[0], got, q[1])
		}
	}
	if n := z.Questions("www.other.example"); n != before+1 {
		t.Errorf("the cluster's DNS was asked %d times", n-before)
	}
	for _, to := range []netip.Addr{partner, lab.PublicAddr} {
		if as, err := w.connect(selected(3), to, await.Limit); err != nil || as != theVIP.String() {
			t.Errorf("%s sees the pod as %s, %v", to, as, err)
		}
	}
	if answer, err := pod.ask(theHost, dns.TypeTXT); err != nil || len(answer.Answer) != 1 {
		t.Errorf("a question for a text: %v, %v", answer, err)
	}
	for _, kind := range []uint16{dns.TypeAAAA, dns.TypeHTTPS} {
		if answer, err := pod.ask(theHost, kind); err != nil || answer.Rcode != dns.RcodeSuccess || len(addressesIn(answer)) > 0 {
			t.Errorf("a question of type %d: %v, %v", kind, answer, err)
		}
	}
	if got := w.resolver(selected(3), "tcp").addresses("www.other.example"); got != "198.51.100.1" {
		t.Errorf("another name by TCP: %s", got)
	}
	if got := w.resolver(selected(3), "tcp").addresses(theHost); got != partner.String() {
		t.Errorf("the route's name by TCP: %s", got)
	}
	if got := w.resolver(unselected(3), "udp").addresses(theHost); got != partner.String() || z.Questions(theHost) == 0 {
		t.Errorf("a pod without the route: %s", got)
	}
	if seen := m.sources(); len(seen) != 1 {
		t.Errorf("the partner saw %v", seen)
	}
}

// TestAPartnerOfBothFamiliesByItsName, be that its own, a wildcard's, or an alias such as a Service of type ExternalName.
func TestAPartnerOfBothFamiliesByItsName(t *testing.T) {
	t.Parallel()
	spec := strings.Replace(byHost, "vip: 192.0.2.10", fmt.Sprintf("vips: [%q, %q]", theVIP, theVIP6), 1)
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}, VIPs: []netip.Addr{theVIP, theVIP6}}, spec+"- {host: partner.shop.svc.cluster.local}\n")
	at := map[string]netip.Addr{theHost: partner, "eu1.pay.example": partner, "partner.shop.svc.cluster.local": lab.PublicAddr}
	for name, addr := range at {
		z.Set(name, addr.String(), lab.Twin(addr).String())
	}
	w.begin()
	w.moving()
	for name, addr := range at {
		w.await(func() error {
			got, err := w.resolver(selected(3), "udp").lossy().both(name)
			if want := fmt.Sprint([]netip.Addr{addr, lab.Twin(addr)}); err == nil && got != want {
				err = fmt.Errorf("%s is %s, want %s", name, got, want)
			}
			return err
		})
		for to, vip := range map[netip.Addr]netip.Addr{addr: theVIP, lab.Twin(addr): theVIP6} {
			if as, err := w.connect(selected(3), to, await.Limit); err != nil || as != vip.String() {
				t.Errorf("%s at %s sees the pod as %s, %v", name, to, as, err)
			}
		}
	}
}

// The holder of the IPv4 VIP resolves the names, and n2 cannot reach it.
func TestANodeWithoutIPv4GetsTheAddressesOfADualStackRoute(t *testing.T) {
	t.Parallel()
	spec := strings.Replace(byHost, "vip: 192.0.2.10", fmt.Sprintf("vips: [%q, %q]", theVIP, theVIP6), 1)
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}, VIPs: []netip.Addr{theVIP, theVIP6}}, spec)
	own := lab.Twin(w.NodeIP(2))
	w.must(w.Manifests.Write("Node", "", "n2", map[string]any{
		"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{"name": "n2"},
		"spec":   map[string]any{"podCIDRs": []netip.Prefix{lab.PodCIDR(2), lab.TwinRange(lab.PodCIDR(2))}},
		"status": map[string]any{"addresses": []map[string]any{{"type": "InternalIP", "address": own}}},
	}))
	z.Set(theHost, partner6.String())
	z.Set("eu1.pay.example", lab.Twin(lab.PublicAddr).String())
	_, err := w.StartGateway(1)
	w.must(err)
	_, err = w.StartAgent(2, "--node-ip", own.String())
	w.must(err)
	w.moving()
	w.logs(lab.Agent, 2, "steering is in place") // it never becomes ready
	for name, addr := range map[string]netip.Addr{theHost: partner6, "eu1.pay.example": lab.Twin(lab.PublicAddr)} {
		w.await(func() error {
			got, err := w.resolver(selected(2), "udp").lossy().both(name)
			if want := fmt.Sprint([]netip.Addr{addr}); err == nil && got != want {
				err = fmt.Errorf("%s is %s, want %s", name, got, want)
			}
			return err
		})
		if as, err := w.connect(selected(2), addr, await.Limit); err != nil || as != theVIP6.String() {
			t.Errorf("%s sees the pod as %s, %v", name, as, err)
		}
	}
}

// TestNoPacketToAPartnersNewAddressWithAWrongSource while its name changes every second, the VIP moves, agents restart and
// the cluster's DNS dies.
func TestNoPacketToAPartnersNewAddressWithAWrongSource(t *testing.T) {
	t.Parallel()
	w, z := hosts(t, lab.Options{}, byHost)
	const first, moves = 20, 45
	var at []netip.Addr
	for i := range moves {
		a := netip.AddrFrom4([4]byte{203, 0, 113, byte(first + i)})
		_, err := w.Exec(lab.PartnerHost, "ip", "addr", "add", a.String()+"/32", "dev", "eth0")
		w.must(err)
		at = append(at, a)
	}
	z.Set(theHost, at[0].String())
	z.Set("www.other.example", "198.51.100.1")
	w.begin()
	m := w.moving()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var connected, failed atomic.Int64
	var all sync.WaitGroup
	defer all.Wait()
	for _, pod := range []string{selected(1), selected(3)} {
		all.Go(func() {
			r := w.resolver(pod, "udp").lossy()
			for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
				to, err := netip.ParseAddr(strings.Split(r.addresses(theHost), " ")[0])
				if err == nil {
					_, err = w.connect(pod, to, lostAfter)
				}
				if err != nil {
					failed.Add(1)
				} else {
					connected.Add(1)
				}
			}
		})
	}
	w.await(func() error {
		if connected.Load() == 0 {
			return errors.New("no pod is connected")
		}
		return nil
	})
	killed := 0
	for i, a := range at {
		z.Set(theHost, a.String())
		switch i {
		case 10, 40:
			_, err := w.handOver(w.holder())
			w.must(err)
		case 15:
			killed = w.holder()
			w.must(w.gateway(killed).Kill())
		case 20:
			_, err := w.StartGateway(killed)
			w.must(err)
		case 25:
			w.must(w.agent(3).Kill())
			w.await(func() error {
				if got := w.resolver(selected(3), "udp").lossy().addresses("www.other.example"); got != "198.51.100.1" {
					return fmt.Errorf("without its node's agent a pod is told of another name: %s", got)
				}
				return nil
			})
		case 28:
			_, err := w.StartAgent(3)
			w.must(err)
		case 30:
			z.Close()
		case 35:
			w.must(z.Serve(w.Lab, lab.NodeName(3), atDNS(w, 3)))
		}
		time.Sleep(time.Second)
	}
	stop()
	all.Wait()
	t.Logf("%d connections, %d failed, to %d addresses", connected.Load(), failed.Load(), len(m.seen))
	if seen := m.sources(); len(seen) != 1 || seen[theVIP] == 0 {
		t.Errorf("the partner saw %v", seen)
	}
	if len(m.seen) < 5 {
		t.Errorf("it was reached at %d addresses only", len(m.seen))
	}
}

// TestAProxyTakesARoutesHosts by their names, with the DNS that its pod has.
func TestAProxyTakesARoutesHosts(t *testing.T) {
	t.Parallel()
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
	z.Set(theHost, partner.String())
	z.Set("www.other.example", partner.String())
	w.begin()
	m := w.moving()
	resolv := filepath.Join(t.TempDir(), "resolv.conf")
	w.must(os.WriteFile(resolv, []byte("nameserver "+clusterDNS.String()+"\n"), 0o644))
	ns, err := w.Namespace(selected(3))
	w.must(err)
	cmd := ns.Command("unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, resolv,
		binary, "proxy", "--route", "payments", "--source", "dir:"+w.Manifests.Dir, "--state-dir", t.TempDir(), "--anyone", "--http", "127.0.0.1:9874")
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	w.must(cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	defer func() {
		_ = cmd.Process.Kill()
		await.From(t, ended)
	}()
	ask := func(host string) (status, seen string, err error) {
		c, err := w.Dial(lab.NodeName(2), netip.AddrPortFrom(w.addrOf(selected(3)), lab.ProxyPort), await.Limit)
		if err != nil {
			return "", "", err
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(await.Limit))
		fmt.Fprintf(c, "CONNECT %[1]s:%[2]d HTTP/1.1\r\nHost: %[1]s:%[2]d\r\n\r\n", host, movingPort)
		in := bufio.NewReader(c)
		if status, err = in.ReadString('\n'); err != nil || !strings.Contains(status, " 200 ") {
			return status, "", err
		}
		for line := status; line != "\r\n" && err == nil; {
			line, err = in.ReadString('\n')
		}
		seen, err = in.ReadString('\n')
		return status, strings.TrimSpace(seen), err
	}
	w.await(func() error {
		status, seen, err := ask(theHost)
		if err == nil && seen != theVIP.String() {
			err = fmt.Errorf("%s: seen as %q", strings.TrimSpace(status), seen)
		}
		return err
	})
	if status, _, err := ask("www.other.example"); err != nil || !strings.Contains(status, " 403 ") {
		t.Errorf("a name that the route has not: %s, %v", status, err)
	}
	if seen := m.sources(); len(seen) != 1 {
		t.Errorf("the partner saw %v", seen)
	}
}
