package proxy

import "fmt"

// Refusal is why a client is not connected. Its message includes advice on fixing that.
type Refusal struct {
	Reason  Reason
	Message string
}

func (r *Refusal) Error() string { return r.Message }

// Refuse makes a Refusal.
func Refuse(reason Reason, format string, args ...any) *Refusal {
	return &Refusal{reason, fmt.Sprintf(format, args...)}
}

// Reason classifies a Refusal in one word, for metrics.
type Reason string

// Reasons.
const (
	Malformed         Reason = "malformed"   // no request that this proxy understands
	Unsupported       Reason = "unsupported" // a request that it does not serve
	BadCredentials    Reason = "password"    // a wrong name or password
	NotAllowed        Reason = "destination" // the route does not have the target
	NamespaceDenied   Reason = "namespace"   // the client is no pod of a permitted namespace (only for forwards)
	NotReady          Reason = "route"       // the route is missing or cannot be used
	Full              Reason = "full"        // too many connections are being proxied, or have sent no request
	Unresolved        Reason = "name"        // the target's name does not resolve
	Unanswered        Reason = "unanswered"  // nobody answers at the target
	ConnectionRefused Reason = "declined"    // the target refuses the connection
)

// Reasons lists every Reason.
var Reasons = []Reason{Malformed, Unsupported, BadCredentials, NotAllowed, NamespaceDenied, NotReady, Full, Unresolved, Unanswered, ConnectionRefused}

// HTTP returns the status code for the reason (RFC 9110, 15). NamespaceDenied needs no code of its own, because the client of a
// forward (a port that leads to one fixed target) speaks neither HTTP nor SOCKS to the proxy.
func (r Reason) HTTP() int {
	switch r {
	case Malformed:
		return 400
	case Unsupported:
		return 405
	case BadCredentials:
		return 407
	case NotAllowed:
		return 403
	case NotReady, Full:
		return 503
	}
	return 502
}

// SOCKS returns the reply code for the reason (RFC 1928, 6).
func (r Reason) SOCKS() byte {
	switch r {
	case NotAllowed:
		return 2
	case Unresolved, Unanswered:
		return 4
	case ConnectionRefused:
		return 5
	case Unsupported:
		return 7
	}
	return 1
}
