package lab

import (
	"errors"
	"fmt"
	"sync"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/e2e/cable"
)

// wire is a cable, and the NIC at its far end from the switch.
type wire struct {
	*cable.Cable
	nic cable.End
}

// plugWire connects a NIC to a new port of one of the switch's bridges.
func (l *Lab) plugWire(sw *machine, bridge netlink.Link, nic, port cable.End) error {
	c, err := cable.Plug(nic, port)
	if err != nil {
		return err
	}
	l.mu.Lock()
	l.wires[port.Name] = wire{c, nic}
	l.mu.Unlock()
	link, err := sw.nl.LinkByName(port.Name)
	if err != nil {
		return fmt.Errorf("find port %s of the switch: %w", port.Name, err)
	}
	return errors.Join(sw.nl.LinkSetMaster(link, bridge), sw.nl.LinkSetUp(link))
}

// passCarrier tells the NIC behind a port whether that port is up. A veth needs no telling.
func (l *Lab) passCarrier(port string, up bool) error {
	if !l.Options.Wires {
		return nil
	}
	l.mu.Lock()
	w, own := l.wires[port]
	l.mu.Unlock()
	switch {
	case own:
		_, err := w.nic.NS.Run("ip", "link", "set", w.nic.Name, "carrier", map[bool]string{true: "on", false: "off"}[up])
		return err
	case up:
		return nil
	}
	return fmt.Errorf("port %s: only the process that made a lab with wires can cut a carrier: cut the link silently", port)
}

// closeWires closes all at once, because the kernel takes a while for each interface.
func (l *Lab) closeWires() {
	var closing sync.WaitGroup
	for _, w := range l.wires {
		closing.Go(w.Close)
	}
	closing.Wait()
}
