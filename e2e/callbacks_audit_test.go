package e2e

import (
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/gateway/audit"
)

// A connection that a partner begins is on record with its caller, also when another gateway
// holds the VIP at its end, and the released program finds it there.
func TestACallbackIsOnRecord(t *testing.T) {
	t.Parallel()
	w := newAuditor(t, lab.Options{GatewayArgs: alone.GatewayArgs}, "c.jsonl", nil, "--audit-start")
	for j := 1; j <= w.Options.Nodes; j++ {
		_, err := w.Serve(unselected(j))
		w.must(err)
	}
	w.consent(families[:1], "audit: true\n")
	holder := w.holder()
	rest := w.Others(holder)
	w.followed(rest...)
	w.answer(w.addrOf(unselected(rest[0])))

	var call *lab.Stream
	w.await(func() (err error) {
		call, err = w.StartCall(partner, netip.AddrPortFrom(theVIP, callbackPort), 5*time.Millisecond)
		return err
	})
	at := time.Now()
	by := func(state func(audit.Record) bool) func(audit.Record) bool {
		return func(r audit.Record) bool {
			return state(r) && r.Callback && netip.AddrPortFrom(r.Destination, r.DestinationPort) == call.Local() && r.SourcePort == lab.TCPPort
		}
	}
	w.expect(at, callbackPort, "tcp", unselected(rest[0]), by(begun), holder)
	w.inStep(holder, rest...)
	_, err := w.handOver(holder)
	w.must(err)
	successor := w.awaitHolder(rest...)
	w.goesOn(call)
	call.Stop()
	w.expect(at, callbackPort, "tcp", unselected(rest[0]), by(finished), successor)
	w.expect(at, callbackPort, "tcp", unselected(rest[0]), by(finished), w.Options.GatewayNodes...)
}
