package holderapi

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/dnscache"
)

// Without them, a holder of 0.7.0 returns no record and sends no ticket.
func TestAnEmptyViaAndAnEmptyTicketAreSent(t *testing.T) {
	requests := make(chan *http.Request, 1)
	holder := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests <- r
		w.WriteHeader(http.StatusForbidden)
	}))
	defer holder.Close()
	at := netip.MustParseAddrPort(holder.Listener.Addr().String())
	c := NewClient(Agent, at.Addr(), at)
	defer c.Close()
	c.Ticket = func() []byte { return nil }

	_, _ = c.Confirm(t.Context(), dnscache.Claim{Name: "pay.example"})
	if r := await.From(t, requests); !r.URL.Query().Has("via") {
		t.Errorf("the claim is %s", r.URL)
	}
	_ = c.Forget(t.Context(), make([]Connection, 1))
	if r := await.From(t, requests); r.Header.Values(ticketHeader) == nil {
		t.Errorf("the headers are %v", r.Header)
	}
}
