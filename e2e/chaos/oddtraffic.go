package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The pods, hosts and packets of the oddities that need more than a script.

func (r *healthyRun) retryDeniedPort(ctx context.Context) error {
	for _, j := range r.world.ClusterNodes() {
		for _, to := range r.site.inFamilies(lab.PartnerAddr) {
			r.every(ctx, time.Second, func() { _, _ = r.world.Dial(selected(j), netip.AddrPortFrom(to, 25), time.Second/2) })
		}
	}
	return nil
}

// addGuests puts a host behind the NAT of two selected pods, as with Docker in Docker or KubeVirt.
func (r *healthyRun) addGuests(context.Context) error {
	for _, j := range slices.DeleteFunc([]int{1, workerNode}, r.world.IsOutside) {
		guest, err := r.world.AddGuest(selected(j))
		if err != nil {
			return err
		}
		r.paths = append(r.paths, path{guest, lab.PartnerHost, lab.PartnerAddr, siteVIPs})
	}
	return nil
}

// addFloatingAddresses gives two selected pods a further address, as keepalived does. It must not cost them their own.
func (r *healthyRun) addFloatingAddresses(context.Context) (err error) {
	for _, j := range slices.DeleteFunc([]int{1, workerNode}, r.world.IsOutside) {
		addr := netip.AddrFrom4([4]byte{10, 244, byte(j), 249})
		script := fmt.Sprintf("ip address add %s dev eth0; ip address add %s dev eth0 nodad preferred_lft 0", addr, lab.Twin(addr))
		err = errors.Join(err, r.world.sh(selected(j), script))
	}
	return err
}

// uploader is a pod, and its route to the hostname behindCDN.
const (
	uploader  = "uploader"
	behindCDN = "api.shop.example"
)

func (r *healthyRun) addUploader(context.Context) error {
	r.traffic.publish(behindCDN, lab.PartnerAddr)
	route := r.site.route(siteVIPs[1:2])
	route["destinations"] = []spec{{"host": behindCDN}}
	return addRoutedPod(r.world.Lab, uploader, route)
}

// shareAddress begins an upload to a site that no route names. Then the route's hostname gets that site's address.
func (r *healthyRun) shareAddress(ctx context.Context) error {
	reaches := func(addr netip.Addr) func() error {
		return func() error {
			r.traffic.publish(behindCDN, addr)
			for _, to := range r.site.inFamilies(addr) {
				if err := r.traffic.resolve(uploader, r.site.nameserver(r.world.Options), behindCDN, to); err != nil {
					return err
				}
			}
			return r.leaveWaiting(path{uploader, lab.PartnerHost, addr, siteVIPs[1:2]})
		}
	}
	return r.world.await(ctx, backWithin, reaches(lab.PartnerAddr), func() error {
		time.Sleep(3 * time.Second) // an agent takes a second to note the connections that are older than a hostname
		return errors.Join(r.keepBusy(uploader, lab.PublicAddr), r.leaveWaiting(path{uploader, lab.PartnerHost, lab.PublicAddr, r.ownAddr(workerNode)}))
	}, reaches(lab.PublicAddr))
}

// addNeighbour gives a server an address of the on-link block that no route names.
func (r *healthyRun) addNeighbour(context.Context) error {
	const server = "database"
	addr := lab.Nth(onLinkBlock, 22)
	r.addBystanderPaths(server, addr)
	return r.world.AddHost(server, addr)
}

// sendStrayDatagrams sends one empty datagram to each UDP port of the lab's nodes and VIPs, as an inventory tool does.
func (r *healthyRun) sendStrayDatagrams(context.Context) error {
	router, err := r.world.Namespace(lab.Router)
	if err != nil {
		return err
	}
	targets := slices.Clone(siteVIPs)
	for j := 1; j <= workerNode; j++ {
		targets = append(targets, r.ownAddr(j)...)
	}
	return router.Do(func() error {
		c, err := net.ListenUDP("udp", nil)
		if err != nil {
			return err
		}
		defer c.Close()
		for _, to := range r.site.inFamilies(targets...) {
			for _, port := range []uint16{4793, 4794, 7964} {
				if _, err := c.WriteToUDPAddrPort(nil, netip.AddrPortFrom(to, port)); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// resolver is a pod, and its route, which has a limit of connections and includes a DNS server.
const resolver = "resolver"

func (r *healthyRun) addResolver(context.Context) error {
	route := r.site.route(siteVIPs[2:])
	route["limits"] = spec{"connectionsPerPod": 40} // above the connections that wait on its path
	r.paths = append(r.paths, path{resolver, lab.PartnerHost, lab.PartnerAddr, siteVIPs[2:]})
	return addRoutedPod(r.world.Lab, resolver, route)
}

// keepResolving ignores failed lookups, because a failover loses some. The resolver's path and status show a full limit.
func (r *healthyRun) keepResolving(ctx context.Context) error {
	const name = "www.example"
	r.traffic.publish(name, lab.PublicAddr)
	for _, addr := range r.site.inFamilies(lab.PartnerAddr) {
		server := netip.AddrPortFrom(addr, 53)
		lookUp := func() error { return r.traffic.resolve(resolver, server, name, lab.PublicAddr) }
		if err := errors.Join(r.traffic.zone.Serve(r.world.Lab, lab.PartnerHost, server), r.world.await(ctx, backWithin, lookUp)); err != nil {
			return err
		}
		r.every(ctx, time.Second/5, func() { _ = lookUp() })
	}
	return nil
}

func (r *healthyRun) filterVIPPings(ctx context.Context) error {
	var rules []string
	for _, addr := range siteVIPs {
		rules = append(rules, fmt.Sprintf("ip saddr %s icmp type echo-request drop; ip6 saddr %s icmpv6 type echo-request drop", addr, lab.Twin(addr)))
	}
	return onHost(lab.Router, filter("inet vip_pings", "input", strings.Join(rules, "; ")))(r, ctx)
}

// deadPartner is beyond the router, and no host has it.
var deadPartner = netip.MustParseAddr("203.0.113.77")

// closedPort is where the pods call the partners that never reply.
const closedPort = 7443

// addCaller adds a pod with a route to one partner. On an idle site, its SYNs are all the traffic of its VIP.
func addCaller(name string, partner netip.Addr) action {
	return func(r *healthyRun, _ context.Context) error {
		var destinations []spec
		for _, a := range r.site.inFamilies(partner) {
			// A single address with its port would have to answer, and its silence would rightly be a problem.
			pair := netip.PrefixFrom(a, a.BitLen()-1).Masked()
			destinations = append(destinations, spec{"cidr": pair, "ports": []spec{{"port": closedPort}}})
		}
		route := r.site.route(siteVIPs[1:2])
		route["destinations"] = destinations
		return addRoutedPod(r.world.Lab, name, route)
	}
}

func keepCalling(name string, partner netip.Addr) action {
	return func(r *healthyRun, ctx context.Context) error {
		for _, to := range r.site.inFamilies(partner) {
			r.every(ctx, time.Second, func() { _, _ = r.world.Dial(name, netip.AddrPortFrom(to, closedPort), time.Second/2) })
		}
		return nil
	}
}
