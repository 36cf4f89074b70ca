package conversation

import (
	"io"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestASeedGivesTheSameConversationsAgain(t *testing.T) {
	for seed := range uint64(500) {
		all := Generate(seed)
		if !reflect.DeepEqual(all, Generate(seed)) {
			t.Fatalf("seed %d gives two results", seed)
		}
		for _, c := range all {
			if n := strings.Count(c.String(), "Midpoint"); n != 1 {
				t.Fatalf("seed %d has %d midpoints: %s", seed, n, c)
			}
		}
	}
}

// has reports whether a conversation has these steps in this order.
func has(c Conversation, steps ...string) bool {
	text := c.String()
	for _, step := range steps {
		var found bool
		if _, text, found = strings.Cut(text, step); !found {
			return false
		}
	}
	return true
}

// make test runs seeds 1 to 6, and make test-all 1 to 200.
func TestTheUsualSeedsCoverWhatBrokeBefore(t *testing.T) {
	for _, want := range []struct {
		lastSeed uint64
		steps    []string
	}{
		{6, []string{"TCP", "Pause{For:8s}", "Chat{First:server Rounds:1 "}},
		{6, []string{"TCP", "Pause{For:8s}", "Chat{First:client Rounds:1 "}},
		{6, []string{"TCP", "Close{", "Reset:true"}},
		{6, []string{"TCP", "SendAndLeave{", "Reset:false}"}},
		{6, []string{"UDP, source port 2"}},
		{200, []string{"Send{From:server Bytes:23", "Close{Who:server Reset:true"}},
		{6, []string{"HalfClose", "Midpoint", "Connect"}},
	} {
		var all []Conversation
		for seed := range want.lastSeed {
			all = append(all, Generate(seed+1)...)
		}
		if !slices.ContainsFunc(all, func(c Conversation) bool { return has(c, want.steps...) }) {
			t.Errorf("no seed up to %d has %q", want.lastSeed, want.steps)
		}
	}
}

// relayed returns a path on loopback through a relay, which passes on what the server sends by the function back.
func relayed(t *testing.T, direct Path, back func(client, server *net.TCPConn)) Path {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() { close(done); l.Close() })
	go func() {
		client, err := l.AcceptTCP()
		if err != nil {
			return
		}
		defer client.Close()
		server, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(direct.Dial))
		if err != nil {
			t.Error(err)
			return
		}
		defer server.Close()
		back(client, server)
		<-done
	}()
	path := direct
	path.Dial, path.Proxied = l.Addr().(*net.TCPAddr).AddrPort(), true
	return path
}

// loopback gives the server an address of its own, so that no other socket gets its port while it is not listening.
func loopback(t *testing.T) Path {
	l, err := net.Listen("tcp", "127.0.83.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	at := netip.MustParseAddrPort(l.Addr().String())
	return Path{Client: netns.Own(), From: netip.MustParseAddr("127.0.0.1"), Dial: at, Server: &Port{Host: netns.Own(), Addr: at}}
}

func TestCompareFindsWhatARelayChanges(t *testing.T) {
	c := Conversation{Steps: []Step{Connect{}, Send{From: Server, Bytes: 1000}, Close{Who: Server, Reset: true}}}
	for name, relay := range map[string]struct {
		back  func(client, server *net.TCPConn)
		hangs bool
		want  string
	}{
		"faithful": {back: func(c, s *net.TCPConn) { io.Copy(c, s); c.SetLinger(0); c.Close() }},
		"clean end": {
			back: func(c, s *net.TCPConn) { io.Copy(c, s); c.Close() },
			want: "step 3: client: last read: EOF, want ECONNRESET",
		},
		"truncated": {
			back: func(c, s *net.TCPConn) { io.CopyN(c, s, 999); c.Close() },
			want: "step 2 fails: client: read after 999 of 1000 bytes: EOF",
		},
		"byte added": {
			back: func(c, s *net.TCPConn) { c.Write([]byte("x")); io.Copy(c, s) },
			want: "step 2 fails: client: wrong data",
		},
		"end lost": {
			back: func(c, s *net.TCPConn) { io.Copy(c, s) }, hangs: true,
			want: "step 3 fails: client: last read: hangs",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var clock Clock // it stands still until the relay has lost the end
			direct := loopback(t)
			want := Run(c, direct, &clock, Change{})
			got := Run(c, relayed(t, direct, func(client, server *net.TCPConn) {
				for relay.back(client, server); relay.hangs && t.Context().Err() == nil; time.Sleep(time.Millisecond) {
					clock.ticks.Add(1)
				}
			}), &clock, Change{})
			if err := Compare(want, got, nil); (err == nil) != (relay.want == "") || err != nil && !strings.Contains(err.Error(), relay.want) {
				t.Errorf("got %v, want %q", err, relay.want)
			}
		})
	}
}

func TestAnIntendedDifferenceIsRequired(t *testing.T) {
	from := func(addr string) Transcript { return Transcript{{Step: 1, Who: Server, Kind: Source, Value: addr}} }
	intended := Intended{Source: func(Fact) string { return "VIP" }}
	if err := Compare(from("node"), from("VIP"), intended); err != nil {
		t.Error(err)
	}
	for _, other := range []Transcript{from("node"), nil} {
		if Compare(from("node"), other, intended) == nil {
			t.Errorf("%v passes", other)
		}
	}
	if failed := (Transcript{{Kind: Failure, Value: "hangs"}}); Compare(failed, failed, nil) == nil {
		t.Error("two equal failures pass")
	}
}
