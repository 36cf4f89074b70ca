package stream_test

import (
	"crypto/tls"
	"net"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/gateway/replication/stream"
)

// Without these bits, a gateway of 0.7.0 silently leaves out the connections of callbacks and blocks.
func TestHelloAndAskHaveTheFeatureBits(t *testing.T) {
	const callbacksAndBlocks = 1 | 4
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	expect := func(from *stream.Peer, kind flows.Kind) {
		t.Helper()
		defer from.Close()
		if m, err := from.Receive(); err != nil || m.Kind != kind || m.Seq&callbacksAndBlocks != callbacksAndBlocks {
			t.Errorf("got %+v (%v), want kind %d with the bits %b", m, err, kind, callbacksAndBlocks)
		}
	}
	r := credentials(t, "a")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	defer listener.Close()
	follow(t, &holder{at: netip.MustParseAddrPort(listener.Addr().String())}, "standby", 3, r)
	raw, err := listener.Accept()
	must(err)
	expect(stream.NewPeer(raw, r, tls.Server), flows.Hello)

	raw, err = net.Dial("tcp", hold(t, r, 3).at.String())
	must(err)
	toHolder := stream.NewPeer(raw, r, tls.Client)
	must(toHolder.Send(flows.Message{Kind: flows.Hello, Term: 3, Name: "newer", VIP: vip, Have: flows.Position{Term: 2, Seq: 5}}))
	expect(toHolder, flows.Ask)
}
