package gossip

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/netip"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// memberlist reports its troubles only as log lines. This file passes them to slog, and turns the known ones into Problems.

// wrongKeyText is how memberlist says that it cannot decrypt (security.go).
const wrongKeyText = "no installed keys could decrypt the message"

// repeatAfter is the shortest time between two memberlist warnings of one kind. Repeats in between go to debug level.
const repeatAfter = 30 * time.Second

// logLines queues memberlist's log lines for slog. It never blocks, because memberlist may log with its locks held:
// lines that the log's writer cannot keep up with are dropped.
type logLines struct {
	log   *slog.Logger
	note  func(text string) (known bool) // gets each warning; a known one is logged only at debug level
	queue chan entry
}

type entry struct {
	level   slog.Level
	message string
	args    []any
	kind    string // set for entries that are rate-limited
}

func newLogLines(to *slog.Logger, note func(string) bool) *logLines {
	return &logLines{log: to, note: note, queue: make(chan entry, 256)}
}

func (l *logLines) logger() *log.Logger { return log.New(l, "", 0) }

// info logs a change of state.
func (l *logLines) info(message string, args ...any) {
	l.put(entry{level: slog.LevelInfo, message: message, args: args})
}

func (l *logLines) put(e entry) {
	select {
	case l.queue <- e:
	default:
	}
}

// Write receives one log line from memberlist.
func (l *logLines) Write(p []byte) (int, error) {
	severe, text := splitLine(string(p))
	e := entry{level: slog.LevelDebug, message: "memberlist", args: []any{"text", text}}
	if severe && !l.note(text) {
		e.level, e.kind = slog.LevelWarn, kindOf(text)
	}
	if e.level > slog.LevelDebug || l.log.Enabled(context.Background(), slog.LevelDebug) {
		l.put(e)
	}
	return len(p), nil
}

// drain writes queued entries until ctx ends, and then the rest of the queue.
func (l *logLines) drain(ctx context.Context) {
	shown := map[string]time.Time{}
	for {
		select {
		case e := <-l.queue:
			l.write(e, shown)
		case <-ctx.Done():
			for {
				select {
				case e := <-l.queue:
					l.write(e, shown)
				default:
					return
				}
			}
		}
	}
}

func (l *logLines) write(e entry, shown map[string]time.Time) {
	if e.kind != "" {
		now := time.Now()
		if last, ok := shown[e.kind]; ok && now.Sub(last) < repeatAfter {
			e.level = slog.LevelDebug
		} else {
			if len(shown) > 100 {
				clear(shown)
			}
			shown[e.kind] = now
		}
	}
	l.log.Log(context.Background(), e.level, e.message, e.args...)
}

// splitLine parses "[ERR] memberlist: text". Warnings and errors are severe.
func splitLine(line string) (severe bool, text string) {
	text = strings.TrimSpace(line)
	if level, rest, ok := strings.Cut(text, "] "); ok && strings.HasPrefix(level, "[") {
		severe = level != "[DEBUG" && level != "[INFO"
		text = rest
	} else {
		severe = true // memberlist's "Err: could not set the deadline"
	}
	return severe, strings.TrimPrefix(text, "memberlist: ")
}

// kindOf returns the constant start of a line: everything before the first colon, quote or digit.
func kindOf(text string) string {
	if i := strings.IndexAny(text, ":'\"0123456789"); i > 0 {
		return text[:i]
	}
	return text
}

// reportKnownWarning turns a memberlist warning that a user can fix into a Problem. It reports whether the line is known. A
// known line is not logged as a warning.
func (g *Gossip) reportKnownWarning(text string) (known bool) {
	from, hasFrom := fromOf(text)
	switch {
	case strings.Contains(text, wrongKeyText):
		g.counts.undecryptable.Add(1)
		if hasFrom {
			g.noteWrongKey(from)
		}
		return hasFrom
	case strings.Contains(text, "remote state is not encrypted"),
		strings.HasPrefix(text, "Decrypt packet failed"):
		g.counts.undecryptable.Add(1)
		if hasFrom {
			g.notePeerProblem(from, cluster.GossipOtherProtocol,
				"sends packets to the gossip port that are not Sallyport gossip: stop the sender, or choose another --gossip-port")
		}
		return hasFrom
	case strings.Contains(text, `stream with unacceptable label ""`) && g.isMemberAt(from.Addr()):
		// Every stream begins with the protocol's label, so memberlist reports an empty stream as having the label "". From a
		// known member, that only means that it was overloaded, and timed out between connecting and sending its first byte.
		return true
	case strings.Contains(text, "unacceptable label"):
		if hasFrom {
			g.notePeerProblem(from, cluster.GossipOtherProtocol,
				"is not a gateway, or uses another gossip protocol than "+label+": run the same version on all gateways, "+
					"or choose another --gossip-port")
		}
		return hasFrom
	case strings.Contains(text, "protocol version (") && strings.Contains(text, "is incompatible"):
		if hasFrom {
			g.notePeerProblem(from, cluster.GossipOtherProtocol,
				"uses an incompatible gossip protocol version: run the same version on all gateways")
		}
		return hasFrom
	case strings.HasPrefix(text, "Was able to connect to ") && strings.Contains(text, "UDP probes failed"):
		name, _, _ := strings.Cut(strings.TrimPrefix(text, "Was able to connect to "), " ")
		g.noteNoUDP(name)
		return true
	case strings.HasPrefix(text, "Conflicting address for"):
		return true // NotifyConflict reports it, with more detail
	case strings.HasPrefix(text, "Got ping for unexpected node"):
		return true // another member probes one that used to be at this address
	}
	return false
}

// isMemberAt reports whether a member with this group's key and protocol was heard from the IP address.
func (g *Gossip) isMemberAt(ip netip.Addr) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.addressBook.byIP(ip)
	return p != nil && p.name != ""
}

func (g *Gossip) noteNoUDP(name string) {
	g.mu.Lock()
	p := g.addressBook.byName[name]
	var addr netip.AddrPort
	if p != nil {
		addr = p.addr
	}
	g.mu.Unlock()
	if addr.IsValid() {
		g.notePeerProblem(addr, cluster.GatewayUnreachable,
			fmt.Sprintf("answers over TCP but not over UDP, so it cannot vote: allow UDP %d between the gateways, "+
				"and check for packet loss", addr.Port()))
	}
}

// fromOf returns the address at the end of a line (memberlist's logging.go).
func fromOf(text string) (netip.AddrPort, bool) {
	i := strings.LastIndex(text, "from=")
	if i < 0 {
		return netip.AddrPort{}, false
	}
	addr, err := netip.ParseAddrPort(text[i+len("from="):])
	return unmap(addr), err == nil
}
