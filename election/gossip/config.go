package gossip

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// Config is the configuration of a member. Zero durations and counts take their defaults.
type Config struct {
	// Name of this member, unique in the group: the node's name.
	Name string
	// Advert is opaque data that goes to the other members in the answers to their probes. It must fit into a datagram.
	Advert []byte
	// AdvertChanged, if not nil, is called when a member's Advert is first heard or has changed. It must not block.
	AdvertChanged func()
	// Bind is the address this host listens on, UDP and TCP, and the address the
	// others reach it by. It must be an address of this host, with a port.
	Bind netip.AddrPort
	// Join are the members to find at the start and after a partition: "ip",
	// "ip:port", "[ip]:port", "host" or "host:port"; without a port, Bind's. It may
	// contain this member itself. Give all members, not a seed: the two halves of a
	// partition find each other again only through addresses they know.
	Join []string
	// Keys are AES-256 keys as LoadKeys returns them: the first encrypts, all decrypt.
	Keys [][]byte
	Log  *slog.Logger
	// PeerAdded, if set, is called when Members gains an address. It must not block or call the Gossip.
	PeerAdded func()

	// RejoinEvery sets how often missing peers are asked to join: each pause is one to two times this. Default 1 s.
	RejoinEvery time.Duration
	// ProbeInterval, ProbeTimeout and SuspicionMult set how soon memberlist declares a silent member dead: after about (2 +
	// SuspicionMult) intervals. memberlist's verdict is used only for display and for re-joining. An election must not rest on
	// it. Defaults 1 s, 500 ms, 1. The timeout must be less than the interval.
	ProbeInterval, ProbeTimeout time.Duration
	SuspicionMult               int
	// GossipToTheDead is how long members that were declared dead still get gossip. Default 30 s.
	GossipToTheDead time.Duration
	// LeaveTimeout bounds the graceful leave when Run ends. Default 500 ms.
	LeaveTimeout time.Duration
	// UnreachableAfter is how long a Join address must be silent to become a problem. Default 10 s.
	UnreachableAfter time.Duration
	// ConflictAfter is how long two members must use one name before that is reported as a problem. The delay is needed because
	// a member that has restarted on another address looks like two for about a second. Default 3 s.
	ConflictAfter time.Duration
	// MaxDatagram is the largest UDP payload sent, in bytes; what does not fit in the
	// path's MTU is fragmented, and many networks lose fragments. Default 1400.
	MaxDatagram int
}

func (c Config) withDefaults() Config {
	setDefault(&c.RejoinEvery, time.Second)
	setDefault(&c.ProbeInterval, time.Second)
	setDefault(&c.ProbeTimeout, c.ProbeInterval/2)
	setDefault(&c.SuspicionMult, 1)
	setDefault(&c.GossipToTheDead, 30*time.Second)
	setDefault(&c.LeaveTimeout, 500*time.Millisecond)
	setDefault(&c.UnreachableAfter, 10*time.Second)
	setDefault(&c.ConflictAfter, 3*time.Second)
	setDefault(&c.MaxDatagram, 1400)
	c.Bind = unmap(c.Bind)
	return c
}

func setDefault[T time.Duration | int](field *T, value T) {
	if *field == 0 {
		*field = value
	}
}

// Validate returns all errors of the configuration, joined.
func (c Config) Validate() error {
	var errs []error
	if err := validName(c.Name); err != nil {
		errs = append(errs, err)
	}
	switch addr := c.Bind.Addr(); {
	case !c.Bind.IsValid():
		errs = append(errs, errors.New("gossip address is missing: give an address of this host that the other members can reach"))
	case addr.IsUnspecified() || addr.IsMulticast():
		errs = append(errs, fmt.Errorf("gossip address %s: the other members cannot reach this gateway there; give one address of this host", addr))
	case c.Bind.Port() == 0:
		errs = append(errs, fmt.Errorf("gossip address %s: port 0 cannot be reached by the others; give a fixed port", c.Bind))
	}
	for _, j := range c.Join {
		if _, _, err := splitJoin(j, c.Bind.Port()); err != nil {
			errs = append(errs, err)
		}
	}
	if err := validateKeys(c.Keys); err != nil {
		errs = append(errs, err)
	}
	if c.Log == nil {
		errs = append(errs, errors.New("gossip logger is missing"))
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"rejoin interval", c.RejoinEvery}, {"probe interval", c.ProbeInterval}, {"probe timeout", c.ProbeTimeout},
		{"time of gossip to the dead", c.GossipToTheDead}, {"leave timeout", c.LeaveTimeout},
		{"unreachable time", c.UnreachableAfter}, {"conflict time", c.ConflictAfter},
	} {
		if d.value < 0 {
			errs = append(errs, fmt.Errorf("gossip %s %s: must not be negative", d.name, d.value))
		}
	}
	if d := c.withDefaults(); d.ProbeTimeout >= d.ProbeInterval {
		errs = append(errs, fmt.Errorf("gossip probe timeout %s: must be shorter than the probe interval, %s",
			d.ProbeTimeout, d.ProbeInterval))
	}
	if c.SuspicionMult < 0 {
		errs = append(errs, fmt.Errorf("gossip suspicion %d: must not be negative", c.SuspicionMult))
	}
	if c.MaxDatagram != 0 && (c.MaxDatagram < 512 || c.MaxDatagram > 65000) {
		errs = append(errs, fmt.Errorf("gossip datagram size %d: must be from 512 to 65000", c.MaxDatagram))
	}
	return errors.Join(errs...)
}

func validName(name string) error {
	switch {
	case name == "":
		return errors.New("gossip name is missing: give the name of this node")
	case len(name) > maxName:
		return fmt.Errorf("gossip name %.20q…: %d bytes, at most %d are possible", name, len(name), maxName)
	case strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r == 0x7f || r == 0xfffd }):
		return fmt.Errorf("gossip name %q: spaces and control characters are not allowed", name)
	}
	return nil
}

// splitJoin returns the host and port of a Join entry.
func splitJoin(join string, port uint16) (host string, withPort uint16, err error) {
	if addr, err := netip.ParseAddr(strings.Trim(join, "[]")); err == nil {
		return addr.String(), port, nil
	}
	host = join
	if strings.Contains(join, ":") {
		var text string
		if host, text, err = net.SplitHostPort(join); err != nil {
			return "", 0, fmt.Errorf("--join %q: give an address or a host name, with a port or without", join)
		}
		n, err := strconv.ParseUint(text, 10, 16)
		if err != nil || n == 0 {
			return "", 0, fmt.Errorf("--join %q: port %q is not a number from 1 to 65535", join, text)
		}
		port = uint16(n)
	}
	if host == "" || strings.ContainsAny(host, " /,\t\n") {
		return "", 0, fmt.Errorf("--join %q: give an address or a host name, with a port or without", join)
	}
	return host, port, nil
}

// literal returns the address of a Join entry, and false if the entry is not a literal IP address.
func literal(join string, port uint16) (netip.AddrPort, bool) {
	host, port, err := splitJoin(join, port)
	if err != nil {
		return netip.AddrPort{}, false
	}
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return netip.AddrPort{}, false
	}
	return unmap(netip.AddrPortFrom(addr, port)), true
}

// unmap turns an IPv4-mapped address into IPv4, so that addresses can be compared.
func unmap(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}
