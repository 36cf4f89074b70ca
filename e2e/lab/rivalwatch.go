package lab

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
)

// rivalWatch looks for two holders, and sends nothing while a lab is healthy. Only a node that has a VIP as an address can
// answer for it. Two may have it while one is fenced, so the watch then asks who answers.
type rivalWatch struct {
	lab  *Lab
	vips []netip.Addr
	quit chan struct{}
	done chan struct{}
	once sync.Once

	arp *ARPWatch // nil until two nodes have had one address
	err error
}

const (
	// shortestLook and longestLook limit the pause between two looks at the addresses. Between them, the pause is
	// lookShare times what a look took, so that a virtual machine is not kept busy.
	shortestLook = 50 * time.Millisecond
	longestLook  = 500 * time.Millisecond
	lookShare    = 50
	// questionGap is the pause between the two questions that it takes to prove two holders.
	questionGap = 10 * time.Millisecond
	// firstRivalQuestion keeps the numbers of the questions apart from those of a test's own watch.
	firstRivalQuestion = 1 << 15
)

func (l *Lab) watchRivals(vips []netip.Addr) *rivalWatch {
	w := &rivalWatch{lab: l, vips: vips, quit: make(chan struct{}), done: make(chan struct{})}
	go w.run(l.Options.Nodes)
	return w
}

func (w *rivalWatch) run(nodes int) {
	defer close(w.done)
	for {
		began := time.Now()
		shared := w.lab.sharedAddresses(nodes, w.vips)
		pause := min(max(shortestLook, lookShare*time.Since(began)), longestLook)
		if len(shared) > 0 {
			w.ask(shared)
		}
		select {
		case <-w.quit:
			return
		case <-time.After(pause):
		}
	}
}

func (w *rivalWatch) ask(vips []netip.Addr) {
	if w.arp == nil {
		if w.arp, w.err = w.lab.watchARP(w.vips, 0); w.err != nil {
			return
		}
		w.arp.mu.Lock()
		w.arp.last = firstRivalQuestion
		w.arp.mu.Unlock()
	}
	w.arp.ask(vips)
	time.Sleep(questionGap)
	w.arp.ask(vips)
}

// sharedAddresses returns the VIPs that more than one node has as an address. It leaves out a node that is rebooting.
func (l *Lab) sharedAddresses(nodes int, vips []netip.Addr) (shared []netip.Addr) {
	l.dropping.RLock()
	defer l.dropping.RUnlock()
	owner := map[netip.Addr]int{}
	for j := 1; j <= nodes; j++ {
		m, err := l.machine(NodeName(j))
		if err != nil {
			continue
		}
		addrs, _ := m.nl.AddrList(nil, netlink.FAMILY_ALL) // an interrupted dump has most addresses, and the next look is soon
		for _, a := range addrs {
			addr, _ := netip.AddrFromSlice(a.IP)
			addr = addr.Unmap()
			if other := owner[addr]; other != 0 && other != j && slices.Contains(vips, addr) && !slices.Contains(shared, addr) {
				shared = append(shared, addr)
			}
			owner[addr] = j
		}
	}
	return shared
}

// stop ends the watch, and returns an error if it has proven two holders.
func (w *rivalWatch) stop() error {
	w.once.Do(func() { close(w.quit) })
	<-w.done
	if w.arp == nil {
		return w.err
	}
	w.arp.Stop()
	if v := w.arp.Proven(); len(v) > 0 {
		return fmt.Errorf("two holders: %v (%d times)", v[0], len(v))
	}
	return nil
}
