package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	socks "golang.org/x/net/proxy"

	"github.com/sallyport/sallyport/e2e/lab"
)

// startProxy has one run in the selected pod of a node.
func (w *world) startProxy(j int, route string, args ...string) *lab.Proxy {
	w.t.Helper()
	p, err := w.StartProxy(selected(j), route, map[string]string{"legacy": "secret"}, args...)
	w.must(err)
	w.await(p.Ready)
	return p
}

// tunnelled is a client of a proxy, connected to what it asked for.
type tunnelled struct {
	*net.TCPConn
	in *bufio.Reader
}

// connect asks by HTTP for a tunnel over a connection to a proxy.
func connect(conn *net.TCPConn, to netip.AddrPort) (tunnelled, error) {
	request := http.Request{
		Method: http.MethodConnect, URL: &url.URL{Host: to.String()}, Host: to.String(),
		Header: http.Header{"Proxy-Authorization": {"Basic bGVnYWN5OnNlY3JldA=="}},
	}
	t := tunnelled{conn, bufio.NewReader(conn)}
	if err := request.Write(conn); err != nil {
		return t, err
	}
	answer, err := http.ReadResponse(t.in, &request)
	if err != nil {
		return t, err
	}
	defer answer.Body.Close() // the tunnel is behind it
	if answer.StatusCode != http.StatusOK {
		return t, errors.New(answer.Status)
	}
	return t, nil
}

// greeted is whom the partner greets: it says the address and port that it sees.
func (t tunnelled) greeted() (netip.AddrPort, error) {
	line, err := t.in.ReadString('\n')
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.ParseAddrPort(strings.TrimSpace(line))
}

// echoes tells whether what is sent now comes back.
func (t tunnelled) echoes(text string) error {
	if _, err := fmt.Fprintln(t, text); err != nil {
		return err
	}
	line, err := t.in.ReadString('\n')
	if err == nil && line != text+"\n" {
		err = fmt.Errorf("%q came back as %q", text, line)
	}
	return err
}

// byProxy is as whom the partner, or a mock, sees a client that asks a proxy by HTTP, or by SOCKS5.
func (w *world) byProxy(from, protocol string, p *lab.Proxy, to netip.Addr) (netip.Addr, error) {
	at := netip.AddrPortFrom(to, lab.TCPPort)
	dial := func(context.Context, string, string) (net.Conn, error) { return w.Dial(from, p.Addr, await.Limit) }
	if protocol == "http" {
		conn, err := w.Dial(from, p.Addr, await.Limit)
		if err != nil {
			return netip.Addr{}, err
		}
		defer conn.Close()
		t, err := connect(conn, at)
		if err != nil {
			return netip.Addr{}, err
		}
		seen, err := t.greeted()
		return seen.Addr(), err
	}
	dialer, err := socks.SOCKS5("tcp", p.Addr.String(), &socks.Auth{User: "legacy", Password: "secret"}, dialing(dial))
	if err != nil {
		return netip.Addr{}, err
	}
	conn, err := dialer.Dial("tcp", at.String())
	if err != nil {
		return netip.Addr{}, err
	}
	defer conn.Close()
	seen, err := tunnelled{in: bufio.NewReader(conn)}.greeted()
	return seen.Addr(), err
}

type dialing func(context.Context, string, string) (net.Conn, error)

func (d dialing) Dial(network, addr string) (net.Conn, error) {
	return d(context.Background(), network, addr)
}

// Who has its node's network is seen as the VIP, and reaches nothing but the route's destinations: not the cluster,
// not what a cloud tells its machines, and no stranger, to whom not one packet goes.
func TestAProxysClientsLeaveByTheVIP(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{IPv4Only: true, GatewayNodes: []int{1}})
	metadata := netip.MustParseAddr("169.254.169.254")
	w.must(w.Manifests.WriteRoute("payments", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.5/32}]}"))
	// One that takes all there is, so that only what no route takes is left out.
	w.must(w.Manifests.WriteRoute("everything", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 0.0.0.0/0}]}"))
	w.must(w.Annotate(selected(2), "everything"))
	w.begin()
	narrow, wide := w.startProxy(1, "payments"), w.startProxy(2, "everything")
	client := lab.NodeName(3)
	for _, protocol := range []string{"http", "socks5"} {
		for _, p := range []*lab.Proxy{narrow, wide} {
			w.await(func() error {
				seen, err := w.byProxy(client, protocol, p, partner)
				if err == nil && seen != theVIP {
					t.Errorf("by %s the partner sees %s", protocol, seen)
				}
				return err
			})
		}
	}
	w.noLeak()

	// The mocks answer who comes without the proxy.
	_, err := w.Exec(selected(2), "ip", "address", "add", metadata.String()+"/32", "dev", "lo")
	w.must(err)
	inCluster, err := w.Pod(unselected(3))
	w.must(err)
	mock, err := w.Serve(unselected(3))
	w.must(err)
	cloud, err := w.ServeAt(selected(2), metadata)
	w.must(err)
	for from, to := range map[string]netip.Addr{selected(1): inCluster.Addr, selected(2): metadata} {
		if _, err := w.SeenAs(from, to, await.Limit); err != nil {
			t.Fatalf("the mock at %s: %v", to, err)
		}
	}
	mock.Forget()
	cloud.Forget()
	w.Partner.Forget()
	for _, protocol := range []string{"http", "socks5"} {
		for _, c := range []struct {
			proxy *lab.Proxy
			to    netip.Addr
		}{{narrow, lab.PublicAddr}, {narrow, inCluster.Addr}, {wide, inCluster.Addr}, {wide, metadata}} {
			if seen, err := w.byProxy(client, protocol, c.proxy, c.to); err == nil {
				t.Errorf("by %s %s is reached, as %s", protocol, c.to, seen)
			}
		}
	}
	for name, p := range map[string]*lab.Partner{"a stranger": w.Partner, "the cluster": mock, "the cloud": cloud} {
		if seen := p.Seen(""); len(seen) > 0 {
			t.Errorf("%s was reached: %v", name, seen)
		}
	}
	w.noLeak()
	text, err := os.ReadFile(narrow.Log)
	w.must(err)
	for _, says := range []string{
		"EgressRoute payments does not have 203.0.113.9:8443", "is a cluster-internal or host-local address",
		`"user":"legacy","client":"192.0.2.3:`, `"target":"203.0.113.5:8443","source":"` + narrow.Addr.Addr().String() + `","sourcePort":`,
	} {
		if !strings.Contains(string(text), says) {
			t.Errorf("the log does not have %s:\n%s", says, text)
		}
	}
}

// A client outside calls the VIP, and is connected to the partner as the VIP. Both halves of the tunnel are connections
// that gateways replicate: it goes on when the holder is killed, and when it hands over.
func TestATunnelOutlivesTheHolder(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{IPv4Only: true})
	w.must(w.Manifests.WriteRoute("payments", `
vip: 192.0.2.10
namespaceSelector: {}
destinations: [{cidr: 203.0.113.5/32}]
callbacks: [{from: [203.0.113.5/32], ports: [{port: 443}]}]
`))
	w.begin()
	p := w.startProxy(1, "payments")
	w.must(w.Manifests.WriteService("proxy", "payments", []netip.Addr{p.Addr.Addr()}, lab.Called{Name: "proxy", Protocol: "TCP", Port: 443, Target: lab.ProxyPort}))
	var t1 tunnelled
	w.await(func() error {
		conn, err := w.Call(partner, netip.AddrPortFrom(theVIP, 443), time.Second)
		if err == nil {
			t1, err = connect(conn, netip.AddrPortFrom(partner, lab.TCPPort))
		}
		return err
	})
	defer t1.Close()
	if seen, err := t1.greeted(); err != nil || seen.Addr() != theVIP {
		t.Fatalf("the partner sees %s, %v", seen, err)
	}
	w.must(t1.echoes("before"))
	holder := w.holder()
	w.await(func() error {
		_, err := w.handOver(holder)
		return err
	})
	holder = w.awaitHolder(w.Others(holder)...)
	w.must(t1.echoes("after a hand-over"))
	w.must(w.gateway(holder).Kill())
	w.awaitHolder(others(w.Options.GatewayNodes, holder)...)
	w.must(t1.echoes("after the holder's death"))
	w.noLeak()
}

func TestAForwardServesOnlyPermittedPods(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{IPv4Only: true, Nodes: 2, GatewayNodes: []int{1}})
	late, err := w.AddPod(lab.PodSpec{Name: "late", Node: 2, Unlisted: true})
	w.must(err)
	_, err = w.AddPod(lab.PodSpec{Name: "never-listed", Node: 2, Unlisted: true})
	w.must(err)
	w.begin()
	p := w.startProxy(1, "payments", "--forward", "15432="+netip.AddrPortFrom(partner, lab.TCPPort).String())
	w.seenEventually(selected(1), partner, theVIP)
	greeted := func(from string, meanwhile func()) error {
		conn, err := w.Dial(from, netip.AddrPortFrom(p.Addr.Addr(), 15432), await.Limit)
		if err != nil {
			return err
		}
		defer conn.Close()
		w.must(conn.SetDeadline(time.Now().Add(await.Limit)))
		meanwhile()
		_, err = tunnelled{conn, bufio.NewReader(conn)}.greeted()
		return err
	}
	w.must(greeted(unselected(2), func() {}))
	w.must(greeted(late.Name, func() { w.must(w.Manifests.WritePod(late.Manifest())) }))
	for _, client := range []string{lab.NodeName(2), "never-listed"} {
		if err := greeted(client, func() {}); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s is not reset: %v", client, err)
		}
	}
}

// The kubelet reports a pod's address after the pod has started. A node's clients can have an address of its pod CIDR.
func TestAForwardWaitsForTheAddressOfAStartingPod(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{IPv4Only: true, Nodes: 2, GatewayNodes: []int{1}})
	w.must(w.Manifests.WriteNamespace("default", map[string]string{"paying": "yes"}, nil))
	w.must(w.Manifests.WriteNamespace("lab", nil, nil))
	w.must(w.Manifests.WriteRoute("payments", "{vip: 192.0.2.10, namespaceSelector: {matchLabels: {paying: 'yes'}}, destinations: [{cidr: 203.0.113.5/32}]}"))
	pod, err := w.AddPod(lab.PodSpec{Name: "starting", Namespace: "lab", Node: 2, Unlisted: true})
	w.must(err)
	starting := pod.Manifest()
	starting.Addr, starting.Phase = netip.Addr{}, "Pending"
	w.must(w.Manifests.WritePod(starting))
	_, err = w.AddPod(lab.PodSpec{Name: "no-pod", Node: 2, Unlisted: true})
	w.must(err)
	w.begin()
	p := w.startProxy(1, "payments", "--forward", "15432="+netip.AddrPortFrom(partner, lab.TCPPort).String(), "--forward-from", "0.0.0.0/0")
	w.seenEventually(selected(1), partner, theVIP)
	dial := func(from string) tunnelled {
		conn, err := w.Dial(from, netip.AddrPortFrom(p.Addr.Addr(), 15432), await.Limit)
		w.must(err)
		t.Cleanup(func() { conn.Close() })
		w.must(conn.SetDeadline(time.Now().Add(await.Limit)))
		return tunnelled{conn, bufio.NewReader(conn)}
	}
	served := func(from string) {
		if seen, err := dial(from).greeted(); err != nil || seen.Addr() != theVIP {
			t.Errorf("the partner sees %s as %s: %v", from, seen, err)
		}
	}
	early := dial(pod.Name)
	served(unselected(2))
	served(lab.NodeName(2))
	stuck := starting
	stuck.Name, stuck.UID = "stuck", "stuck"
	w.must(errors.Join(w.Manifests.WritePod(stuck), w.Manifests.WritePod(pod.Manifest())))
	if seen, err := early.greeted(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the partner greets the pod of another namespace as %s: %v", seen, err)
	}
	served("no-pod")
}
