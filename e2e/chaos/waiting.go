package chaos

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// A path leads from a host of the lab to a server's address, where it must have one of the sources. It is given in IPv4,
// and stands for IPv6 too on a dual-stack site.
type path struct {
	client, server string
	to             netip.Addr
	sources        []netip.Addr
}

// waiting is a connection without keepalives that waits for its server, as a subscription or a long query does.
type waiting struct {
	name           string
	client, server *net.TCPConn
}

func (c waiting) close() {
	_ = c.client.Close()
	_ = c.server.Close()
}

// ownAddr returns the source of node j's traffic that no route selects.
func (r *healthyRun) ownAddr(j int) []netip.Addr {
	if r.site.usesARP() {
		return []netip.Addr{lab.OutsideAddr(j)}
	}
	return []netip.Addr{r.world.NodeIP(j)}
}

func (r *healthyRun) addUsualPaths() {
	for _, j := range r.world.ClusterNodes() {
		r.paths = append(r.paths, path{selected(j), lab.PartnerHost, lab.PartnerAddr, siteVIPs})
	}
	for i, addr := range r.site.egressIPs() {
		r.paths = append(r.paths, path{pinned(i), lab.PartnerHost, lab.PartnerAddr, []netip.Addr{addr}})
	}
	if r.site.FairShares {
		r.paths = append(r.paths, path{tenant, lab.PartnerHost, lab.PartnerAddr, siteVIPs})
	}
	r.addBystanderPaths(lab.PartnerHost, lab.PublicAddr)
}

// bystanders returns node j itself and its unselected pod, which an outside gateway lacks.
func (w *world) bystanders(j int) []string {
	if w.IsOutside(j) {
		return []string{lab.NodeName(j)}
	}
	return []string{lab.NodeName(j), unselected(j)}
}

func (r *healthyRun) addBystanderPaths(server string, to netip.Addr) {
	for j := 1; j <= workerNode; j++ {
		for _, client := range r.world.bystanders(j) {
			r.paths = append(r.paths, path{client, server, to, r.ownAddr(j)})
		}
	}
}

// keepBystanders gives each bystander a busy connection.
func (r *healthyRun) keepBystanders() (err error) {
	for j := 1; j <= workerNode; j++ {
		for _, client := range r.world.bystanders(j) {
			err = errors.Join(err, r.keepBusy(client, lab.PublicAddr))
		}
	}
	return err
}

// keepBusy opens a connection in each family that asks until the run ends, also on an idle site.
func (r *healthyRun) keepBusy(client string, server netip.Addr) (err error) {
	for _, to := range r.site.inFamilies(server) {
		err = errors.Join(err, r.traffic.keep(0, fmt.Sprintf("connection of %s to %s", client, to), func() (keptFlow, error) {
			return r.world.StartStream(client, to, keptEvery)
		}))
	}
	return err
}

// leaveWaiting opens a connection on the path in each family.
func (r *healthyRun) leaveWaiting(p path) error {
	for _, to := range r.site.inFamilies(p.to) {
		c, err := r.world.connect(p.client, p.server, to)
		if err != nil {
			return err
		}
		r.waiting = append(r.waiting, c)
		if source := c.server.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap(); !slices.Contains(r.site.inFamilies(p.sources...), source) {
			return violated("wrong source: %s is seen as %s, and not as one of %v", c.name, source, p.sources)
		}
	}
	return nil
}

func (w *world) connect(client, server string, to netip.Addr) (c waiting, _ error) {
	ns, err := w.Namespace(server)
	if err != nil {
		return c, err
	}
	var listener *net.TCPListener
	if err := ns.Do(func() (err error) {
		listener, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(to, 0)))
		return err
	}); err != nil {
		return c, err
	}
	defer listener.Close()
	c.name = fmt.Sprintf("the connection of %s to %s from %s", client, listener.Addr(), clock(time.Now()))
	if c.client, err = w.Dial(client, netip.MustParseAddrPort(listener.Addr().String()), probeTimeout); err != nil {
		return c, err
	}
	_ = listener.SetDeadline(time.Now().Add(backWithin))
	if c.server, err = listener.AcceptTCP(); err != nil {
		return c, errors.Join(err, c.client.Close())
	}
	return c, errors.Join(c.client.SetKeepAlive(false), c.server.SetKeepAlive(false))
}

// stillWaiting lets each server speak first. A packet of the client would restore the conntrack entries that are lost.
func (r *healthyRun) stillWaiting() error {
	deadline := time.Now().Add(quietWithin)
	results := make(chan error)
	for _, c := range r.waiting {
		go func() {
			_, err := c.server.Write([]byte("!"))
			if err == nil {
				_ = c.client.SetReadDeadline(deadline)
				_, err = c.client.Read(make([]byte, 1))
			}
			if err != nil {
				err = fmt.Errorf("%s: %w", c.name, err)
			}
			results <- err
		}()
	}
	var ended []error
	for range r.waiting {
		if err := <-results; err != nil {
			ended = append(ended, err)
		}
	}
	if len(ended) > 0 {
		return violated("%d of %d waiting connections have ended, such as %w", len(ended), len(r.waiting), errors.Join(ended[:min(len(ended), 5)]...))
	}
	return nil
}
