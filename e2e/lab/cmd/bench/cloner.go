package main

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
)

// cloner makes many connections by copying the conntrack entries of a real one: that of the pod's node, and the holder's.
type cloner struct {
	w         *world
	originals map[int][]conntrack.Entry // by node
	made      int
}

// newCloner opens a connection from a selected pod.
func newCloner(w *world, pod string, node int, to netip.Addr) (*cloner, error) {
	holder, err := w.holder()
	if err != nil {
		return nil, err
	}
	conn, err := w.Dial(pod, netip.AddrPortFrom(to, lab.TCPPort), patience)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetLinger(0); err != nil { // after a FIN, the entry would stay for two minutes
		return nil, err
	}
	if _, err := conn.Read(make([]byte, 100)); err != nil {
		return nil, err
	}
	from := netip.MustParseAddrPort(conn.LocalAddr().String())
	c := &cloner{w: w, originals: map[int][]conntrack.Entry{node: nil, holder: nil}}
	return c, c.onEachNode(func(j int) (err error) {
		c.originals[j], err = conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
			return e.Mark != 0 && netip.AddrPortFrom(e.Original.Src, e.Original.SrcPort) == from
		})
		if err == nil && len(c.originals[j]) == 0 {
			err = fmt.Errorf("n%d has no entry for the connection from %s", j, from)
		}
		return err
	})
}

func (c *cloner) onEachNode(do func(j int) error) (err error) {
	for j := range c.originals {
		err = errors.Join(err, (&crowd{w: c.w}).inside(j, func() error { return do(j) }))
	}
	return err
}

// add makes so many connections, from the sources in turn. Without sources, they are the real pod's.
func (c *cloner) add(sources []netip.Addr, count int) error {
	defer func() { c.made += count }()
	return c.onEachNode(func(j int) error {
		var entries []conntrack.Entry
		for _, original := range c.originals[j] {
			for n := c.made; n < c.made+count; n++ {
				o := original.Original
				o.SrcPort, o.DstPort = uint16(1500+n%crowdPorts), uint16(100+n/crowdPorts)
				if len(sources) > 0 {
					o.Src = sources[n%len(sources)]
				}
				e := conntrack.Entry{
					Original: o, Reply: o.Inverse(), Zone: original.Zone, Mark: original.Mark, Timeout: 24 * time.Hour,
					Status: conntrack.SeenReply | conntrack.Assured, TCPState: conntrack.TCPEstablished,
				}
				if original.Reply.Dst != original.Original.Src {
					e.Reply.Dst = original.Reply.Dst
				}
				entries = append(entries, e)
			}
		}
		table, err := conntrack.NewWriter()
		if err != nil {
			return err
		}
		defer table.Close()
		return table.Add(entries)
	})
}
