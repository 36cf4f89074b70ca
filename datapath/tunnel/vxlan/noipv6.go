package vxlan

import (
	"errors"
	"fmt"
)

// ErrNoIPv6 means that this host cannot have an IPv6 tunnel: IPv6 is disabled, or the host has no IPv6 address to tunnel from.
var ErrNoIPv6 = errors.New("no IPv6 here")

// withoutIPv6 is an error that matches ErrNoIPv6, but has its own text.
type withoutIPv6 struct{ text string }

func noIPv6(format string, args ...any) error { return withoutIPv6{fmt.Sprintf(format, args...)} }

func (e withoutIPv6) Error() string { return e.text }

func (withoutIPv6) Is(target error) bool { return target == ErrNoIPv6 }
