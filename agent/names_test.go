package agent

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"
)

// A port that was taken and is free again is no problem any more.
func TestATakenNamesPortIsForgottenOnceFree(t *testing.T) {
	home := netip.MustParseAddr("127.0.0.1")
	other, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(home, 0)))
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{StateDir: t.TempDir()}
	cfg.Names.Port = other.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	a := newNameService(cfg, func(bool) netip.Addr { return home }, func() {}, slog.New(slog.DiscardHandler))

	serve := func(problems int) {
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			a.serve(ctx, false)
		}()
		for len(a.problems()) != problems {
			time.Sleep(time.Millisecond)
		}
		stop()
		<-done
	}
	serve(1)
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	serve(0)
}
