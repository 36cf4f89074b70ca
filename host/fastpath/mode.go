package fastpath

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// Mode is the value of --fast-path, which lets established connections bypass netfilter by means of BPF programs.
type Mode string

// The modes. Auto is like On, with two exceptions. It leaves the fast path off on a host with conntrack accounting. And if the
// kernel lacks support, Auto does not report that as a problem.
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

// errConntrackAcct says that conntrack accounting is on, which would miss the fast path's packets.
var errConntrackAcct = errors.New("net.netfilter.nf_conntrack_acct is 1, and the fast path would bypass conntrack's packet counters")

// CheckHost returns why this host must not use the fast path in this mode, or nil if it may.
func (m Mode) CheckHost() error {
	if _, err := netlink.LinkByName(tunnel.CiliumHost); err == nil {
		return errors.New("it would bypass Cilium, which has to see every packet of a pod")
	}
	if m != Auto {
		return nil
	}
	counting, err := sysctl.Int("net/netfilter/nf_conntrack_acct")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if counting != 0 {
		return errConntrackAcct
	}
	return err
}
