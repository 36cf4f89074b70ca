package conntrack

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/sysctl"
)

// Timeouts are how long this host's kernel keeps entries without a packet.
type Timeouts struct {
	tcp            [tcpClose + 1]time.Duration // by state, as in enum tcp_conntrack
	udp, udpStream time.Duration
	icmp, icmpv6   time.Duration
	// These two replace the timeout of an established connection while it has unacknowledged data, or after several
	// retransmissions.
	unacknowledged, retransmitted time.Duration
}

// ReadTimeouts reads net.netfilter.nf_conntrack_*_timeout*.
func ReadTimeouts() (Timeouts, error) {
	var t Timeouts
	if err := loadModule(); err != nil {
		return t, err
	}
	for name, to := range map[string]*time.Duration{
		"tcp_timeout_established": &t.tcp[3], "tcp_timeout_fin_wait": &t.tcp[4],
		"tcp_timeout_close_wait": &t.tcp[5], "tcp_timeout_last_ack": &t.tcp[6], "tcp_timeout_time_wait": &t.tcp[7],
		"tcp_timeout_close": &t.tcp[8], "tcp_timeout_syn_sent": &t.tcp[1], "tcp_timeout_syn_recv": &t.tcp[2],
		"tcp_timeout_unacknowledged": &t.unacknowledged, "tcp_timeout_max_retrans": &t.retransmitted,
		"udp_timeout": &t.udp, "udp_timeout_stream": &t.udpStream,
		"icmp_timeout": &t.icmp, "icmpv6_timeout": &t.icmpv6,
	} {
		seconds, err := sysctl.Int("net/netfilter/nf_conntrack_" + name)
		if err != nil {
			return t, fmt.Errorf("read the conntrack timeouts: %w", err)
		}
		*to = time.Duration(seconds) * time.Second
	}
	return t, nil
}

// loadModule makes the kernel load nf_conntrack, which brings the sysctls. A host that has just booted may have had no
// use for it yet. Any ctnetlink request loads it, without CAP_SYS_MODULE.
func loadModule() error {
	if _, err := sysctl.Read("net/netfilter/nf_conntrack_udp_timeout"); err == nil {
		return nil
	}
	if _, err := Dump(Mark{}, func(*Entry) bool { return false }); err != nil {
		return fmt.Errorf("%w: the kernel needs CONFIG_NF_CONNTRACK and CONFIG_NF_CT_NETLINK", err)
	}
	return nil
}

// AccountingEnabled reports whether this host's kernel counts the packets and bytes of its connections.
func AccountingEnabled() bool {
	on, err := sysctl.Int("net/netfilter/nf_conntrack_acct")
	return err == nil && on == 1
}

// EventsOff reports whether the kernel sends no events for the entries that it creates now.
func EventsOff() bool {
	on, err := sysctl.Int("net/netfilter/nf_conntrack_events")
	return err == nil && on == 0
}

// Normal returns the entry's timeout on a host that forwards its packets.
func (t Timeouts) Normal(e Entry) time.Duration {
	switch e.Original.Protocol {
	case unix.IPPROTO_TCP:
		if int(e.TCPState) < len(t.tcp) && t.tcp[e.TCPState] > 0 {
			return t.tcp[e.TCPState]
		}
		return t.tcp[TCPEstablished]
	case unix.IPPROTO_ICMP:
		return t.icmp
	case unix.IPPROTO_ICMPV6:
		return t.icmpv6
	}
	if e.Status&Assured != 0 {
		return t.udpStream
	}
	return t.udp
}

// MinStandbyTimeout is the minimum timeout of an entry on a standby, which sees none of its packets. The holder reports the end
// of the connection, so the timeout matters only when no holder is left.
const MinStandbyTimeout = 24 * time.Hour

// Standby returns the entry's timeout on a standby: MinStandbyTimeout, or the normal timeout if that is longer.
func (t Timeouts) Standby(e Entry) time.Duration { return max(MinStandbyTimeout, t.Normal(e)) }

// UpdateForHolder returns the update that a standby's entry needs when this host begins to forward its packets, or false if it
// needs none. The timeout is cut to the normal one, and a TCP entry is made liberal, as by every Update: conntrack no longer
// checks its windows. Windows that were tracked here earlier are stale, and conntrack would call packets beyond them invalid
// (nf_conntrack_proto_tcp.c, tcp_in_window). The host's other connections stay strict.
func (t Timeouts) UpdateForHolder(e Entry) (Entry, bool) {
	changed := Entry{Original: e.Original, Zone: e.Zone}
	if normal := t.Normal(e); e.Timeout > normal {
		changed.Timeout = normal
	}
	return changed, changed.Timeout > 0 || e.checksWindows()
}

// UpdateForStandby returns the update that turns a former holder's entry into a standby's, or false if it is one already and has
// used up no more than an hour of its timeout.
func (t Timeouts) UpdateForStandby(e Entry) (Entry, bool) {
	timeout := t.Standby(e)
	return Entry{Original: e.Original, Zone: e.Zone, Timeout: timeout},
		e.Timeout < timeout-time.Hour || e.checksWindows()
}
