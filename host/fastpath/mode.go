package fastpath

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Mode is the value of --fast-path, which lets established connections bypass netfilter by means of BPF programs.
type Mode string

// The modes. Auto is like On, but does not report a kernel without support as a problem.
const (
	Auto Mode = "auto"
	On   Mode = "true"
	Off  Mode = "false"
)

// Set accepts auto, and every value of a boolean flag.
func (m *Mode) Set(text string) error {
	if text == string(Auto) {
		*m = Auto
		return nil
	}
	on, err := strconv.ParseBool(text)
	if err != nil {
		return fmt.Errorf("%q: choose %s, %s or %s", text, Auto, On, Off)
	}
	*m = Mode(strconv.FormatBool(on))
	return nil
}

func (m *Mode) String() string { return string(*m) }

// Type returns "bool", because the flag accepts everything that a boolean flag does.
func (m *Mode) Type() string { return "bool" }

// CheckHost returns why this host must not use the fast path, or nil if it may.
func (Mode) CheckHost() error {
	if _, err := netlink.LinkByName(tunnel.CiliumHost); err == nil {
		return errors.New("it would bypass Cilium, which has to see every packet of a pod")
	}
	return nil
}
