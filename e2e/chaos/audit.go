package chaos

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// plannedKinds are the faults that lose no audit record. A crash excuses the three minutes before it, and so most of a short run.
var plannedKinds = []Kind{HandOver, EndGateway, Pods, Routes, KillAgent}

const (
	// oneWayPort plus a node's number is where its selected pod sends datagrams that nobody answers.
	oneWayPort = 9100
	// partnersClock is the tolerance that `sallyport audit --at` has by default.
	partnersClock = time.Second
	// timeWait is how long a closed TCP connection may still send.
	timeWait = 2 * time.Minute
)

// capturedFlow is a connection as the partner sees it.
type capturedFlow struct {
	protocol string
	from     netip.AddrPort
	toPort   uint16
}

// claim says that the partner has told a pod its source, in answer to a packet of that time.
type claim struct {
	pod string
	at  time.Time
}

// auditor compares the answer of `sallyport audit` with the partner's capture.
type auditor struct {
	world *world
	stop  func()
	began time.Time
	noted time.Time // when noteClaims ran last

	mu      sync.Mutex
	packets map[capturedFlow][]time.Time // about one a second
	claims  map[capturedFlow][]claim
}

// startAuditor begins the capture.
func startAuditor(w *world) (*auditor, error) {
	a := &auditor{world: w, began: time.Now(), packets: map[capturedFlow][]time.Time{}, claims: map[capturedFlow][]claim{}}
	stopCapture, err := w.WatchPartner(a.arrived)
	if err != nil {
		return nil, err
	}
	a.stop = func() {
		for _, stop := range w.stopOneWay {
			stop()
		}
		stopCapture()
	}
	return a, nil
}

// startOneWay begins a node's traffic that nobody answers.
func (w *world) startOneWay(j int) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var sender sync.WaitGroup
	sender.Go(func() { reconcile.Every(ctx, time.Second/2, func(context.Context) { w.sendOneWay(j) }) })
	return func() {
		cancel()
		sender.Wait()
	}
}

// sendOneWay sends a datagram of a lasting flow, and one of a new flow. A pod that is down sends none.
func (w *world) sendOneWay(j int) {
	ns, err := w.Namespace(selected(j))
	if err != nil {
		return
	}
	to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(lab.PartnerAddr, uint16(oneWayPort+j)))
	for _, port := range []int{oneWayPort, 0} {
		_ = ns.Do(func() error {
			conn, err := net.DialUDP("udp", &net.UDPAddr{Port: port}, to)
			if err == nil {
				_, err = conn.Write([]byte("line"))
				_ = conn.Close()
			}
			return err
		})
	}
}

func (a *auditor) arrived(p lab.Arrival) {
	if p.Reset || p.To.Addr() != lab.PartnerAddr { // a gateway itself resets what it does not know
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	f := capturedFlow{strings.ToLower(p.Protocol), p.From, p.To.Port()}
	if times := a.packets[f]; len(times) == 0 || p.At.Sub(times[len(times)-1]) > time.Second {
		a.packets[f] = append(times, p.At)
		if j := int(f.toPort) - oneWayPort; slices.Contains(a.world.Options.GatewayNodes, j) {
			a.claims[f] = append(a.claims[f], claim{selected(j), p.At})
		}
	}
}

// noteClaims collects the sources that the partner has told the talkers.
func (a *auditor) noteClaims() {
	since := a.noted
	a.noted = time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	for j, t := range a.world.talkers {
		for c, f := range map[reporter]capturedFlow{
			t.ask: {protocol: "tcp", toPort: lab.TCPPort}, t.connects: {protocol: "tcp", toPort: lab.TCPPort},
			t.listen: {protocol: "tcp", toPort: lab.PushPort}, t.echo: {protocol: "udp", toPort: lab.UDPPort},
		} {
			for _, e := range c.Since(since).Exchanges {
				if f.from = e.Source; !e.Answered.IsZero() {
					a.claims[f] = append(a.claims[f], claim{selected(j), e.Sent})
				}
			}
		}
	}
}

type auditAnswer struct {
	Found           []audit.Record
	Gaps, LaterGaps []audit.Gap
}

// ask runs `sallyport audit` on the logs of all gateways.
func (a *auditor) ask(ctx context.Context, from, to time.Time) (answer auditAnswer, _ error) {
	w := a.world
	args := []string{"audit", "-o", "json", "--from", from.Format(time.RFC3339Nano), "--to", to.Format(time.RFC3339Nano)}
	for _, j := range w.Options.GatewayNodes {
		args = append(args, filepath.Join(w.StateDir(lab.Gateway, j), "audit", "connections.jsonl"))
	}
	out, runErr := exec.CommandContext(ctx, w.Options.Binary, args...).Output() // a gap gives the exit status 2
	if err := json.Unmarshal(out, &answer); err != nil {
		return answer, fmt.Errorf("sallyport audit: %v: %w", runErr, err)
	}
	return answer, nil
}

// judge ends the capture, and waits until the connections that are still open must be found. Each captured packet then needs
// a record with its pod, or a gap.
func (a *auditor) judge(ctx context.Context) (summary string, _ error) {
	a.stop()
	a.noteClaims()
	ended := time.Now()
	reconcile.Pause(ctx, audit.OpenFoundAfter)
	answer, err := a.ask(ctx, a.began, ended.Add(partnersClock))
	if err != nil {
		return "", cmp.Or(ctx.Err(), err)
	}
	records := map[capturedFlow][]audit.Record{}
	for _, r := range answer.Found {
		f := capturedFlow{r.Protocol, netip.AddrPortFrom(r.VIP, r.Port), r.DestinationPort}
		records[f] = append(records[f], r)
	}
	gaps := slices.Concat(answer.Gaps, answer.LaterGaps)
	var errs []error
	var inGaps, withPod int
	for f, times := range a.packets {
		excused := false
		for _, at := range times {
			found := slices.DeleteFunc(slices.Clone(records[f]), func(r audit.Record) bool { return !covers(r, at) })
			pod := a.podOf(f, at)
			if slices.ContainsFunc(found, func(r audit.Record) bool { return r.Pod.Name == cmp.Or(pod, r.Pod.Name) && r.Pod.Name != "" }) {
				continue
			}
			if other := slices.IndexFunc(found, func(r audit.Record) bool { return blamesAnother(r, pod, at) }); other >= 0 {
				errs = append(errs, fmt.Errorf("%s from %s to port %d at %s is of the pod %q, and has the record %+v",
					f.protocol, f.from, f.toPort, clock(at), pod, found[other]))
				break
			}
			if excused = slices.ContainsFunc(gaps, func(g audit.Gap) bool { return excuses(g, f, at) }); !excused {
				errs = append(errs, fmt.Errorf("%s from %s to port %d at %s, of the pod %q, is in no gap, and has the records %+v",
					f.protocol, f.from, f.toPort, clock(at), pod, records[f]))
				break
			}
		}
		if excused {
			inGaps++
		}
		if len(a.claims[f]) > 0 {
			withPod++
		}
	}
	if err := firstOf(errs); err != nil {
		return "", violated("the audit denies %d of %d connections: %v", len(errs), len(a.packets), err)
	}
	if withPod == 0 {
		return "", fmt.Errorf("the capture has %d connections, and none with a known pod", len(a.packets))
	}
	return fmt.Sprintf("the partner saw %d connections, %d with a known pod; the audit has all but %d, which lie in its %d gaps",
		len(a.packets), withPod, inGaps, len(gaps)), nil
}

// podOf returns the pod that had the flow at the time, or "" if the partner's answers do not tell.
func (a *auditor) podOf(f capturedFlow, at time.Time) string {
	for _, c := range a.claims[f] {
		if c.at.Sub(at).Abs() < connectEvery {
			return c.pod
		}
	}
	return ""
}

func covers(r audit.Record, at time.Time) bool {
	end := r.Time.Add(partnersClock)
	if r.Reason == audit.Finished || r.Reason == audit.Reset {
		end = end.Add(timeWait)
	}
	open := r.Event == audit.StartEvent || r.Reason == audit.Stopped
	return !r.Start.After(at.Add(partnersClock)) && (open || !end.Before(at))
}

// blamesAnother reports whether the record gives the pod's packet to another pod, or to none. No gap excuses that.
func blamesAnother(r audit.Record, pod string, at time.Time) bool {
	return pod != "" && r.Pod.Name != pod && !r.Start.IsZero() && r.Start.Before(at) && r.Time.After(at)
}

// excuses reports whether the gap makes the answer about a packet incomplete. A later gap does, because the connection may have
// ended in it.
func excuses(g audit.Gap, f capturedFlow, at time.Time) bool {
	vip := f.from.Addr()
	if vip == blockAddr {
		vip = udpVIP
	}
	return (g.VIP == vip || !g.VIP.IsValid()) && !g.To.Before(at)
}
