package reflector

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestADatagramIsAnsweredFromTheAddressThatWasAsked(t *testing.T) {
	netns.Test(t)
	s, err := Listen(":0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.Run(t.Context()) }()
	client, err := net.ListenUDP("udp", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	_ = client.SetDeadline(time.Now().Add(time.Minute))
	for _, asked := range []net.IP{net.IPv4(127, 0, 0, 9), net.IPv6loopback} {
		if _, err := client.WriteToUDP(UDPRequest(), &net.UDPAddr{IP: asked, Port: int(s.Addr().Port())}); err != nil {
			t.Fatal(err)
		}
		if _, from, err := client.ReadFromUDP(make([]byte, minRequestSize)); err != nil || !from.IP.Equal(asked) {
			t.Errorf("%s was asked, and the reply is from %v: %v", asked, from, err)
		}
	}
}
