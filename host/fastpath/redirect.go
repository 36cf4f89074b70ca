package fastpath

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/host/fastpath/tcx"
)

// LocalRedirect keeps a tcx.LocalRedirect attached, if the kernel supports that. That BPF program lets the tunnel traffic
// between a gateway and the pods of its own node bypass lo. A failure is only logged: the packets still arrive, more slowly.
type LocalRedirect struct {
	device string
	mask   uint32
	vips   map[netip.Addr]tcx.VIPEndpoint // each VIP's tunnel address and fwmark
	log    *slog.Logger

	program  *tcx.LocalRedirect // nil: not possible here
	index    int                // of the tunnel device, at listedAt
	listedAt time.Time          // when Apply last gave the program the host's addresses
	lastErr  string             // the error that was logged last
}

// NewLocalRedirect returns a LocalRedirect, and starts nothing. device names the tunnel's VXLAN device, and mask selects
// Sallyport's bits of the fwmark.
func NewLocalRedirect(device string, mask uint32, vips map[netip.Addr]tcx.VIPEndpoint, log *slog.Logger) *LocalRedirect {
	return &LocalRedirect{device: device, mask: mask, vips: vips, log: log}
}

// listAddrsEvery is how often the host's addresses are listed while the tunnel device stays the same.
const listAddrsEvery = 10 * time.Second

// Apply brings the program up to date with the tunnel device and the host's addresses. The program redirects a VIP's
// packets only until that VIP's expiry time in leases.
func (t *LocalRedirect) Apply(leases *tcx.LeaseMap, now time.Time) {
	device, err := net.InterfaceByName(t.device)
	if err == nil {
		if device.Index == t.index && now.Sub(t.listedAt) < listAddrsEvery {
			return
		}
		t.index, t.listedAt = device.Index, now
		err = t.attachOrUpdate(leases)
	}
	t.LogError(err)
}

func (t *LocalRedirect) attachOrUpdate(leases *tcx.LeaseMap) error {
	if t.program != nil && t.program.Device() == t.index {
		return t.program.Apply()
	}
	t.Close()
	program, err := tcx.OpenLocalRedirect(t.index, t.mask, t.vips, leases)
	if err == nil {
		t.program = program
	}
	return err
}

// LogError logs the error that keeps the program from working, unless it is the same as last time. nil clears it.
func (t *LocalRedirect) LogError(err error) {
	text := ""
	if err != nil {
		text = fmt.Sprint(err)
	}
	if text != t.lastErr && text != "" {
		t.log.Info("GSO packets from pods on the holder's own node go through lo, which is slower", "reason", text)
	}
	t.lastErr = text
}

// Close detaches the program.
func (t *LocalRedirect) Close() {
	if t.program != nil {
		_ = t.program.Close() // the kernel detaches it anyway when the process ends
		t.program = nil
	}
}
