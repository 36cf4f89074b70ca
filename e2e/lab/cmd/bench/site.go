package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// axis is one way in which a site can be large.
type axis struct {
	name string
	size int
}

var axes = []axis{
	{"pods", 15_000}, {"churn", 20}, {"connections", 100_000}, {"routes", 1000},
	{"destinations", 5000}, {"hostnames", 1000}, {"callbacks", 100}, {"vips", 30},
}

// site has the size of each axis that is large. The others have their least size.
type site map[string]int

const (
	// leastRoutes can hold all destinations and hostnames.
	leastRoutes = 20
	// localPods are on the real node. They have the connections, and answer the callbacks.
	localPods = 100
	// churnAddresses are reused in turn.
	churnAddresses = 10
	// connectionsPerJob is what each short-lived pod leaves behind.
	connectionsPerJob = 3
	podsPerFakeNode   = 30
)

var siteDNS = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), 53)

func (s site) routes() int { return max(leastRoutes, s["routes"]) }

func (s site) route(i int) string { return fmt.Sprint("r-", i%s.routes()) }

func localPod(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 244, 1, byte(100 + i)}) }

// options returns those of a lab with one node, which has the gateway and the agent.
func (s site) options() lab.Options {
	o := lab.Options{Nodes: 1, GatewayArgs: []string{"--timing", "cloud", "--names-server", siteDNS.String()}}
	for addr := theVIP; len(o.VIPs) < max(1, s["vips"]); addr = addr.Next() {
		o.VIPs = append(o.VIPs, addr)
	}
	return o
}

// write writes the site's manifests, and its hostnames into the zone.
func (s site) write(w *world, zone *lab.Zone) error {
	destinations := make([][]string, s.routes())
	for i := range max(s.routes(), s["destinations"]) {
		of := &destinations[i%s.routes()]
		*of = append(*of, fmt.Sprintf("{cidr: 198.18.%d.%d/32, ports: [{protocol: TCP, port: 443}]}", 2*i>>8, 2*i&255))
	}
	for i := range s["hostnames"] {
		of, host := &destinations[i%s.routes()], fmt.Sprintf("api.partner%d.example", i)
		*of = append(*of, "{host: "+host+"}")
		zone.Set(host, fmt.Sprintf("198.19.%d.%d", 2*i>>8, 2*i&255))
	}
	var errs []error
	for i, list := range destinations {
		spec := fmt.Sprintf("vip: %s\nnamespaceSelector: {}\ndestinations: [%s]\n", w.Options.VIPs[i%len(w.Options.VIPs)], strings.Join(list, ", "))
		if i < s["callbacks"] {
			spec += "callbacks: [{from: [198.51.100.0/24], ports: [{port: 1000, endPort: 1999}]}]\n"
		}
		errs = append(errs, w.Manifests.WriteRoute(s.route(i), spec))
	}
	for i := range s["callbacks"] {
		port := lab.Called{Name: "hook", Protocol: "TCP", Port: uint16(1000 + i), Target: lab.TCPPort}
		errs = append(errs, w.Manifests.WriteService(fmt.Sprint("hook-", i), s.route(i), []netip.Addr{localPod(i % localPods)}, port))
	}
	for i := range localPods {
		errs = append(errs, writePod(w, fmt.Sprint("local-", i), "", lab.NodeName(1), localPod(i), "payments,"+s.route(i)))
	}
	for i := range s["pods"] {
		n := i / podsPerFakeNode
		node, addr := fmt.Sprint("fake-", n), netip.AddrFrom4([4]byte{10, byte(64 + n>>8), byte(n), byte(10 + i%podsPerFakeNode)})
		if i%podsPerFakeNode == 0 {
			errs = append(errs, w.Manifests.WriteNode(node, netip.PrefixFrom(addr, 24).Masked(), []netip.Addr{netip.AddrFrom4([4]byte{172, 16, byte(n >> 7), byte(1 + 2*n)})}))
		}
		errs = append(errs, writePod(w, fmt.Sprint("fake-", i), "", node, addr, s.route(i)))
	}
	return errors.Join(errs...)
}

func writePod(w *world, name, uid, node string, addr netip.Addr, routes string) error {
	return w.Manifests.WritePod(lab.PodManifest{
		Namespace: "default", Name: name, UID: uid, Node: node, Addr: addr, Annotations: map[string]string{lab.RoutesAnnotation: routes},
	})
}

// churn gives the same few addresses to one pod after the other, for the duration. Each pod has connections.
func (s site) churn(ctx context.Context, w *world, connections *cloner, d time.Duration) error {
	if s["churn"] == 0 {
		return wait(ctx, d)
	}
	began, every := time.Now(), time.Second/time.Duration(s["churn"])
	for n := range int(d / every) {
		slot := n % churnAddresses
		addr := localPod(localPods + slot)
		if err := errors.Join(
			connections.add([]netip.Addr{addr}, connectionsPerJob),
			writePod(w, fmt.Sprint("job-", slot), fmt.Sprint(began.Unix(), "-", n), lab.NodeName(1), addr, "payments,"+s.route(n)),
			wait(ctx, time.Until(began.Add(time.Duration(n+1)*every))),
		); err != nil {
			return err
		}
	}
	return nil
}
