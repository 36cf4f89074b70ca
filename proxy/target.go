package proxy

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/sallyport/sallyport/internal/escape"
)

// Target is what a client asks to be connected to: a hostname or, if Name is "", an address.
type Target struct {
	Name string // in lower case, without a dot at its end
	Addr netip.Addr
	Port uint16
}

// String is NAME:PORT or ADDRESS:PORT.
func (t Target) String() string {
	if t.Name == "" {
		return netip.AddrPortFrom(t.Addr, t.Port).String()
	}
	return t.Name + ":" + strconv.Itoa(int(t.Port))
}

const (
	longestName    = 253 // RFC 1035, 2.3.4, as text
	longestLabel   = 63
	longestPrinted = 80 // how much of a client's input a message quotes
)

// ParseTarget parses HOST:PORT. An IPv6 address must be in brackets.
func ParseTarget(text string) (Target, error) {
	wrong := func(why string) (Target, error) {
		return Target{}, fmt.Errorf("%q %s: ask for HOST:PORT, such as api.partner.example:443", escape.Brief(text, longestPrinted), why)
	}
	colon := strings.LastIndexByte(text, ':')
	if colon < 0 {
		return wrong("has no port")
	}
	host := text[:colon]
	port, err := strconv.ParseUint(text[colon+1:], 10, 16)
	if err != nil {
		return wrong("has no port between 1 and 65535")
	}
	if inner, bracketed := strings.CutPrefix(host, "["); bracketed {
		if host = strings.TrimSuffix(inner, "]"); host == inner || !strings.Contains(host, ":") {
			return wrong("has no IPv6 address in its brackets")
		}
	} else if strings.Contains(host, ":") {
		return wrong("has an IPv6 address without brackets")
	}
	return NewTarget(host, uint16(port))
}

// NewTarget validates a host, which is a name or an address, and a port.
func NewTarget(host string, port uint16) (Target, error) {
	if port == 0 {
		return Target{}, fmt.Errorf("%s has port 0: give a port from 1 to 65535", escape.Brief(host, longestPrinted))
	}
	if addr, err := netip.ParseAddr(host); err == nil {
		if addr.Zone() != "" {
			return Target{}, fmt.Errorf("%s has an IPv6 zone, which is only valid on the client's host: use an address without a zone", escape.Brief(host, longestPrinted))
		}
		return Target{Addr: addr.Unmap(), Port: port}, nil
	}
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	if !isName(name) {
		return Target{}, fmt.Errorf("%q is neither a hostname nor an IP address: correct it", escape.Brief(host, longestPrinted))
	}
	return Target{Name: name, Port: port}, nil
}

// isName reports whether name is a valid host name. The last label must not begin with a digit (RFC 3696, 2): some
// resolvers take 127.1 or 0x7f000001 for an address.
func isName(name string) bool {
	if len(name) > longestName {
		return false
	}
	last := ""
	for last = range strings.SplitSeq(name, ".") {
		if last == "" || len(last) > longestLabel || last[0] == '-' || strings.Trim(last, "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
			return false
		}
	}
	return last[0] < '0' || last[0] > '9'
}
