package vxlan

import (
	"errors"
	"log/slog"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
)

func TestOwnRoutesQueueNoEvents(t *testing.T) {
	netns.Test(t)
	cfg := tunnel.DefaultConfig()
	a, err := New(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	sock, err := (&watch{applier: a, mtus: mtus{}}).open()
	if err != nil {
		t.Fatal(err)
	}
	defer sock.Close()
	none := tunnel.OneTable(inet.IPv4, cfg.TableBase)
	one := none
	one.Routes = []tunnel.Route{{Table: cfg.TableBase, Dst: netip.MustParsePrefix("10.244.1.1/32")}}
	if err := errors.Join(a.ApplyRoutes(t.Context(), one), a.ApplyRoutes(t.Context(), none)); err != nil {
		t.Fatal(err)
	}
	if n, _, err := unix.Recvfrom(sock.GetFd(), make([]byte, 4096), unix.MSG_DONTWAIT); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("an event of %d bytes is queued: %v", n, err)
	}
}
