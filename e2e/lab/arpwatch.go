package lab

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Utterance is one frame of ARP, or of neighbour discovery, on the outside segment in which a node
// speaks as the owner of a VIP.
type Utterance struct {
	At     time.Time
	VIP    netip.Addr
	Node   int       // 0: a MAC address of no node
	MAC    string    // the sender's hardware address
	Answer bool      // to the watch's own question; otherwise an announcement or other traffic
	Asked  time.Time // of an answer: when its question was asked

	Announced bool // nobody had asked (RFC 5227, section 1.1; RFC 4861, section 7.2.6)
}

// Tenure is a run of utterances of one node with no other's between them.
type Tenure struct {
	Node        int
	First, Last time.Time
	Count       int
}

// Violation is a node speaking for a VIP while another does: between two words of the
// other that are closer together than two changes of holder can be.
type Violation struct {
	VIP    netip.Addr
	Node   int // who spoke
	Other  int // between whose words
	At     time.Time
	Within time.Duration // between the other's two words
}

func (v Violation) String() string {
	return fmt.Sprintf("n%d spoke for %s at %s between two words of n%d, %s apart",
		v.Node, v.VIP, v.At.Format("15:04:05.000"), v.Other, v.Within.Round(10*time.Microsecond))
}

// Settle is less than it takes a VIP to move away and back with the default timing.
const Settle = 100 * time.Millisecond

// ARPWatch listens on the outside segment, at the router's port, and keeps asking
// who has the VIPs. It asks in the name of a host that does not exist, so that the
// router's own ARP cache learns nothing from the answers: its traffic depends on
// what the gateways announce. It asks for a routed IPv4 VIP by pings.
type ARPWatch struct {
	vips   []netip.Addr
	settle time.Duration // less than a VIP needs to move away and back with the lab's timing
	frames *os.File
	six    *os.File // those of IPv6; nil: no VIP is of it
	lab    *Lab     // nil unless it is routed
	pings  []pingPort
	quit   chan struct{}
	wg     sync.WaitGroup
	once   sync.Once
	nodes  map[string]int

	mu    sync.Mutex
	said  []Utterance
	asked [1 << 16]time.Time // by the number of the question
	last  uint16
}

// WatchARP begins to watch the lab's VIPs, asking for each every so often; 0 only
// listens.
func (l *Lab) WatchARP(every time.Duration) (*ARPWatch, error) {
	return l.watchARP(l.Options.VIPs, every)
}

func (l *Lab) watchARP(vips []netip.Addr, every time.Duration) (*ARPWatch, error) {
	m, err := l.machine(Router)
	if err != nil {
		return nil, err
	}
	w := &ARPWatch{vips: vips, settle: min(Settle, l.timing().Span()), quit: make(chan struct{}), nodes: map[string]int{}}
	for j := 1; j <= l.Options.Nodes; j++ {
		w.nodes[NodeMAC(j).String()], w.nodes[SpareMAC(j).String()] = j, j
	}
	if w.frames, err = openFrames(m.NS, "eth0", unix.ETH_P_ARP); err != nil {
		return nil, err
	}
	w.wg.Go(w.listen)
	if slices.ContainsFunc(w.vips, netip.Addr.Is6) {
		if w.six, err = openFrames(m.NS, "eth0", unix.ETH_P_IPV6); err != nil {
			return nil, err
		}
		w.wg.Go(w.listenIPv6)
	}
	if l.Options.Routed {
		if err := w.openPings(l); err != nil {
			return nil, err
		}
	}
	if every > 0 {
		w.wg.Go(func() { _ = pace(every, w.quit, func(int) { w.ask(vips) }) })
	}
	l.onClose(func() error { w.Stop(); return nil })
	return w, nil
}

// Stop ends the watch; what it saw can still be read.
func (w *ARPWatch) Stop() {
	w.once.Do(func() {
		close(w.quit)
		open := []*os.File{w.frames}
		if w.six != nil {
			open = append(open, w.six)
		}
		for _, p := range w.pings {
			open = append(open, p.frames)
		}
		for _, f := range open {
			_ = f.SetReadDeadline(time.Now())
		}
		w.wg.Wait()
		for _, f := range open {
			_ = f.Close()
		}
	})
}

func (w *ARPWatch) ask(vips []netip.Addr) {
	for _, vip := range vips {
		w.mu.Lock()
		w.last++
		number := w.last
		w.asked[number] = time.Now()
		w.mu.Unlock()
		if vip.Is4() && w.lab != nil && w.lab.IsRouted(vip) {
			w.ping(vip, number)
			continue
		}
		if vip.Is6() {
			_, _ = w.six.Write(ndpQuestion(questionMAC(number), Twin(askerAddr), vip))
			continue
		}
		f := arpFrame{
			to: broadcast, from: askerMAC, op: arpRequest, senderMAC: questionMAC(number), sender: askerAddr,
			targetMAC: make([]byte, 6), target: vip,
		}
		_, _ = w.frames.Write(f.bytes()) // while the interface is down nobody hears it
	}
}

func (w *ARPWatch) listen() {
	readFrames(w.frames, func(at time.Time, frame []byte) {
		f, ok := parseARP(frame)
		if !ok || !slices.Contains(w.vips, f.sender) {
			return
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		u := Utterance{At: at, VIP: f.sender, MAC: f.senderMAC.String(), Node: w.nodes[f.senderMAC.String()], Announced: f.op == arpRequest && f.sender == f.target}
		if number, is := questionNumber(f.targetMAC); is && f.op == arpReply {
			u.Answer, u.Asked = true, w.asked[number]
		}
		w.said = append(w.said, u)
	})
}

func (w *ARPWatch) listenIPv6() {
	readFrames(w.six, func(at time.Time, frame []byte) {
		vip, announced, ok := parseNDP(frame)
		if !ok || !slices.Contains(w.vips, vip) {
			return
		}
		from := net.HardwareAddr(frame[6:12]).String()
		w.mu.Lock()
		defer w.mu.Unlock()
		u := Utterance{At: at, VIP: vip, MAC: from, Node: w.nodes[from], Announced: announced}
		if number, is := questionNumber(frame[:6]); is {
			u.Answer, u.Asked = true, w.asked[number]
		}
		w.said = append(w.said, u)
	})
}

// Utterances are all frames seen that speak for the VIP, in order of arrival.
func (w *ARPWatch) Utterances(vip netip.Addr) []Utterance {
	w.mu.Lock()
	defer w.mu.Unlock()
	var said []Utterance
	for _, u := range w.said {
		if u.VIP == vip {
			said = append(said, u)
		}
	}
	return said
}

// Owners is who spoke for the VIP, one tenure after another.
func (w *ARPWatch) Owners(vip netip.Addr) []Tenure { return owners(w.Utterances(vip)) }

// Owner is who spoke last; 0 when nobody did within the duration given.
func (w *ARPWatch) Owner(vip netip.Addr, within time.Duration) int {
	tenures := w.Owners(vip)
	if n := len(tenures); n > 0 && time.Since(tenures[n-1].Last) <= within {
		return tenures[n-1].Node
	}
	return 0
}

// Violations are the moments at which two nodes spoke for one VIP.
func (w *ARPWatch) Violations() []Violation {
	var all []Violation
	for _, vip := range w.vips {
		all = append(all, violations(w.Utterances(vip), w.settle)...)
	}
	return all
}

func owners(said []Utterance) []Tenure {
	var tenures []Tenure
	for _, u := range said {
		if n := len(tenures); n > 0 && tenures[n-1].Node == u.Node {
			tenures[n-1].Last = u.At
			tenures[n-1].Count++
			continue
		}
		tenures = append(tenures, Tenure{Node: u.Node, First: u.At, Last: u.At, Count: 1})
	}
	return tenures
}

func violations(said []Utterance, settle time.Duration) []Violation {
	var found []Violation
	tenures := owners(said)
	for i := 1; i+1 < len(tenures); i++ {
		before, between, after := tenures[i-1], tenures[i], tenures[i+1]
		if within := after.First.Sub(before.Last); before.Node == after.Node && within < settle {
			found = append(found, Violation{
				VIP: said[0].VIP, Node: between.Node, Other: before.Node, At: between.First, Within: within,
			})
		}
	}
	return found
}
