package k8s

import (
	"bufio"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

const proxied = `apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: payments}
spec:
  vip: 192.0.2.10
  namespaceSelector: {matchLabels: {team: network}}
  destinations: [{cidr: 203.0.113.5/32}]
  callbacks: [{from: [203.0.113.5/32], ports: [{port: 3128}]}]
`

// asker is a pod on its node's network: what it does no agent can steer. It prints what the proxy answers, and then
// as whom the partner sees it.
const asker = `apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  hostNetwork: true
  restartPolicy: Never
  containers:
  - name: asker
    image: %[2]s
    command: [bash, -c, %[3]q]
`

const (
	askPassword = "Proxy-Authorization: Basic bGVnYWN5OnNlY3JldA=="
	askHTTP     = `exec 3<>/dev/tcp/%s/3128; printf 'CONNECT %s:8443 HTTP/1.1\r\n` + askPassword + `\r\n\r\n' >&3; timeout 30 head -n 3 <&3`
	askSOCKS    = `exec 3<>/dev/tcp/%s/3128; printf '\x05\x01\x02\x01\x06legacy\x06secret\x05\x01\x00\x01\xcb\x00\x71\x05\x20\xfb' >&3; timeout 30 head -n 1 <&3 | tail -c +15`
)

// says is what a pod on its node's network has printed when it has ended.
func (w *world) says(name, script string) string {
	w.t.Helper()
	w.apply(fmt.Sprintf(asker, name, cluster.Shell, script))
	w.kubectl("wait", "pod/"+name, "--for=jsonpath={.status.phase}=Succeeded", "--timeout=1h")
	return w.kubectl("logs", name)
}

// TestProxy has who cannot be steered leave by the VIP: a pod on its node's network by the Service of a proxy, a machine
// outside by a callback to the VIP. The proxy's account has no right but to routes, nodes and its own namespace.
func TestProxy(t *testing.T) {
	w := start(t, cluster.Options{Nodes: 2})
	w.kubectl("create", "namespace", namespace)
	w.kubectl("-n", namespace, "create", "secret", "generic", "proxy-users", "--from-literal=legacy=secret")
	const settings = "gateway.replicas=1,proxies[0].name=payments,proxies[0].route=payments,proxies[0].users=proxy-users"
	w.install(slow, settings)
	service := w.kubectl("-n", namespace, "get", "service", "sallyport-proxy-payments", "-o", "jsonpath={.spec.clusterIP}")
	byHTTP := fmt.Sprintf(askHTTP, service, partner)

	if said := w.says("early", byHTTP); !strings.Contains(said, "503 there is no EgressRoute payments: create it") {
		t.Errorf("without a route: %s", said)
	}
	w.apply(proxied)
	w.kubectl("wait", "egressroute/payments", "--for=condition=Programmed", "--timeout=1h")
	w.coveredList(cluster.StreamingList)
	w.await(func() error {
		log := w.kubectl("-n", namespace, "logs", "-l", "sallyport.dev/proxy=payments", "--tail=-1")
		if !strings.Contains(log, "EgressRoute payments does not allow namespace sallyport") {
			return fmt.Errorf("the proxies do not say that their namespace is not admitted: %s", log)
		}
		return nil
	})
	w.kubectl("label", "namespace", namespace, "team=network")
	for _, p := range w.proxies() { // both, whichever the Service chooses
		w.await(func() error {
			conn, err := w.Lab.Dial(lab.NodeName(p.node), netip.AddrPortFrom(p.addr, lab.ProxyPort), time.Second)
			if err == nil {
				defer conn.Close()
				_, err = w.through(conn)
			}
			return err
		})
	}
	if said := w.says("by-http", byHTTP); !strings.Contains(said, "200 Connected") || !strings.Contains(said, theVIP.String()+":") {
		t.Errorf("by HTTP: %s", said)
	}
	if said := w.says("by-socks", fmt.Sprintf(askSOCKS, service)); !strings.Contains(said, theVIP.String()+":") {
		t.Errorf("by SOCKS5: %q", said)
	}
	for name, to := range map[string]string{"stranger": public.String(), "api": "kubernetes.default.svc", "api-address": w.kubectl("get", "service", "kubernetes", "-o", "jsonpath={.spec.clusterIP}")} {
		if said := w.says(name, fmt.Sprintf(askHTTP, service, to)); strings.Contains(said, " 200 ") || !strings.Contains(said, "HTTP/1.1 ") {
			t.Errorf("%s: %s", to, said)
		}
	}

	// From outside, by the VIP. The tunnel goes on while the Deployment is rolled.
	w.helm("upgrade", slow, settings, "proxies[0].expose.port=3128,proxies[0].expose.plain=true")
	var outside interface{ ReadString(byte) (string, error) }
	var say func(string) error
	w.await(func() error {
		conn, err := w.Lab.Call(partner, netip.AddrPortFrom(theVIP, lab.ProxyPort), time.Second)
		if err != nil {
			return err
		}
		outside, err = w.through(conn)
		say = func(text string) error { _, err := fmt.Fprintln(conn, text); return err }
		return err
	})
	w.kubectl("-n", namespace, "rollout", "restart", "deployment", "sallyport-proxy-payments")
	w.kubectl("-n", namespace, "rollout", "status", "deployment", "sallyport-proxy-payments", "--timeout=1h")
	w.must(say("still here"))
	if line, err := outside.ReadString('\n'); err != nil || line != "still here\n" {
		t.Errorf("after the proxies were rolled: %q, %v", line, err)
	}
	w.noLeak()
}

// proxies are the pods of the release's proxies.
func (w *world) proxies() (pods []pod) {
	w.t.Helper()
	lines := w.kubectl("-n", namespace, "get", "pods", "-l", "app.kubernetes.io/component=proxy", "-o", `jsonpath={range .items[*]}{.metadata.name} {.spec.nodeName} {.status.podIP}{"\n"}{end}`)
	for line := range strings.Lines(lines) {
		var p pod
		var ip string
		_, err := fmt.Sscanf(line, "%s n%d %s", &p.name, &p.node, &ip)
		w.must(err)
		p.addr = netip.MustParseAddr(ip)
		pods = append(pods, p)
	}
	return pods
}

// through asks for a tunnel to the partner, who has to see the VIP.
func (w *world) through(conn interface {
	Read([]byte) (int, error)
	Write([]byte) (int, error)
}) (*bufio.Reader, error) {
	if _, err := fmt.Fprintf(conn, "CONNECT %s HTTP/1.1\r\n%s\r\n\r\n", netip.AddrPortFrom(partner, lab.TCPPort), askPassword); err != nil {
		return nil, err
	}
	in := bufio.NewReader(conn)
	var said string
	for range 3 {
		line, err := in.ReadString('\n')
		if said += line; err != nil {
			return nil, fmt.Errorf("%q: %w", said, err)
		}
	}
	if !strings.Contains(said, " 200 ") || !strings.Contains(said, theVIP.String()+":") {
		return nil, fmt.Errorf("the proxy says %q", said)
	}
	return in, nil
}
