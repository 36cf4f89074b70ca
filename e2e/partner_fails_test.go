package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/alerts"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

func TestAPartnerThatRefusesTheVIPIsReported(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{}, families)
	recorded := alerts.Record(t.Context(), w.Lab)
	partners := func(j int, want string, failing int) func() error {
		return func() error {
			for _, s := range families {
				_, _ = w.SeenAs(selected(1), s.partner, 100*time.Millisecond) // an attempt
			}
			if r := w.status(lab.Gateway, j).Routes[0]; r.Partner != want || len(r.Failing) != failing {
				return fmt.Errorf("n%d has %+v", j, r.RouteHealth)
			}
			time.Sleep(pace)
			return nil
		}
	}
	first := w.holder()
	w.await(partners(first, status.PartnerOK, 0))
	w.nft(lab.PartnerHost, "table inet refuse { chain in { type filter hook input priority -5; ip protocol tcp drop; meta nfproto ipv6 meta l4proto tcp reject with tcp reset; }; }")
	for began := time.Now(); time.Since(began) < 25*time.Second; time.Sleep(time.Second) { // the rule's own patience
		if err := partners(first, status.PartnerOK, 0)(); err != nil {
			w.must(partners(first, "", 0)())
		}
	}
	for _, j := range w.Options.GatewayNodes {
		w.await(partners(j, status.PartnerFailing, len(families)))
	}
	w.says(lab.Gateway, first, "EgressRoute payments", "no longer allows "+theVIP.String())

	w.must(w.gateway(first).Stop())
	successor := w.awaitHolder(others(w.Options.GatewayNodes, first)...)
	for range 5 {
		if r := w.status(lab.Gateway, successor).Routes[0]; r.Partner != status.PartnerFailing {
			t.Fatalf("the new holder has %+v", r.RouteHealth)
		}
		time.Sleep(time.Second)
	}
	fired, err := recorded.Fired(t.Context(), alertsFile)
	if w.must(err); !strings.Contains(fmt.Sprint(fired), `alertname="SallyportPartnerFails", alertstate="firing", namespace="default", route="payments"`) {
		t.Errorf("the alerts are %v", fired)
	}
	w.nft(lab.PartnerHost, "delete table inet refuse")
	w.await(partners(successor, status.PartnerOK, 0))
	w.await(func() error {
		if c := w.status(lab.Gateway, successor).Routes[0].Connects; c.Answered == 0 || c.Tried == 0 {
			return errors.New("no connection is counted")
		}
		return nil
	})
}

// HAProxy's health check resets the handshake in place of its last ACK.
func TestAHandshakeThatTheClientResetsIsAnAnswer(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{}, families[:1])
	w.nft(selected(1), "table inet check { chain in { type filter hook input priority -5; tcp flags & (syn|ack) == syn|ack reject with tcp reset; }; }")
	defer w.nft(selected(1), "delete table inet check") // the lab is used again
	w.await(func() error {
		for range 10 {
			if _, err := w.SeenAs(selected(1), families[0].partner, 20*time.Millisecond); err == nil {
				t.Fatal("the handshake was completed")
			}
		}
		if r := w.status(lab.Gateway, w.holder()).Routes[0]; r.Connects.Answered < 30 { // more than the lab's start has made
			return fmt.Errorf("the holder has %+v", r.RouteHealth)
		}
		return nil
	})
}

// The partner's SYN-ACKs reach the holder, and are lost in the cluster.
func TestAPartnerThatAnswersIsNotBlamed(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{}, families[:1])
	health := func() status.RouteHealth {
		_, _ = w.SeenAs(selected(1), families[0].partner, 100*time.Millisecond) // an attempt
		return w.status(lab.Gateway, w.holder()).Routes[0].RouteHealth
	}
	w.await(func() error {
		if h := health(); h.Partner != status.PartnerOK {
			return fmt.Errorf("the holder has %+v", h)
		}
		return nil
	})
	w.nft(selected(1), "table inet deaf { chain in { type filter hook input priority -5; ip protocol tcp drop; }; }")
	defer w.nft(selected(1), "delete table inet deaf") // the lab is used again
	// A silent partner stops being ok after ten seconds, long before it counts as failing.
	for began := time.Now(); time.Since(began) < 16*time.Second; time.Sleep(pace) {
		if h := health(); h.Partner != status.PartnerOK {
			t.Fatalf("the holder has %+v", h)
		}
	}
}

// An open connection keeps passing the firewall, so the VIP has no reason to move.
func TestAPartnerIsNotOKWhileTheHoldersFirewallDropsTheSYNs(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{}) // of its own: doctor reports the drops for minutes
	w.begin()
	holder := w.holder()
	becomes := func(want string) {
		t.Helper()
		w.await(func() error {
			_, _ = w.SeenAs(selected(1), partner, 100*time.Millisecond) // an attempt
			h := w.status(lab.Gateway, holder).Routes[0].RouteHealth
			if h.Partner == status.PartnerFailing {
				t.Fatalf("the partner is blamed: %+v", h)
			}
			if h.Partner != want {
				return fmt.Errorf("the holder has %+v", h)
			}
			return nil
		})
	}
	w.seenEventually(selected(1), partner, theVIP)
	stream, err := w.StartStream(selected(1), partner, 100*time.Millisecond)
	w.must(err)
	defer stream.Stop()
	becomes(status.PartnerOK)
	w.nft(lab.NodeName(holder), "table inet own { chain out { type filter hook forward priority 0; oifname eth0 tcp flags syn drop; }; }")
	becomes("")
	if now := w.holder(); now != holder {
		t.Fatalf("the VIP has moved to n%d", now)
	}
	w.nft(lab.NodeName(holder), "delete table inet own")
	becomes(status.PartnerOK)
}
