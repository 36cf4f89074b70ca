package gossip

import (
	"bytes"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/sallyport/sallyport/e2e/await"
)

// If memberlist changed its layout, all frames would silently take the long way.
func TestTheShortcutReadsWhatMemberlistWrites(t *testing.T) {
	l := newLAN(t, 2)
	recorder, err := nsNetwork{l.hosts[1]}.listenUDP(l.addr(1))
	if err != nil {
		t.Fatal(err)
	}
	defer recorder.Close()
	sender := l.start(0)
	var got, datagram []byte
	s := frameDecrypter{keyring: sender.keyring, deliver: func(frame []byte) { got = bytes.Clone(frame) }}
	await.True(t, "the shortcut takes a frame", func() bool {
		if sender.list.Load().SendBestEffort(&memberlist.Node{Addr: l.addr(1).Addr().AsSlice(), Port: l.addr(1).Port()}, []byte("hello")) != nil {
			return false
		}
		buf := make([]byte, 2048)
		n, _ := recorder.Read(buf)
		datagram = buf[:n]
		return s.tryDeliver(datagram) && bytes.HasSuffix(got, []byte("hello"))
	})
	for i := range datagram {
		changed := bytes.Clone(datagram)
		changed[i] ^= 1
		if s.tryDeliver(changed) || s.tryDeliver(datagram[:i]) {
			t.Errorf("a datagram that is changed or cut at byte %d is taken", i)
		}
	}
	if err := sender.SetKeys(keysOf("another")); err != nil || s.tryDeliver(datagram) {
		t.Errorf("a removed key is still accepted: %v", err)
	}
}

// The shortcut leaves a frame to memberlist if its key is not the receiver's primary one.
func TestMemberlistReadsWhatIsSealed(t *testing.T) {
	l := newLAN(t, 2)
	a := l.start(0, func(c *Config) { c.Keys = keysOf("one", "another") })
	b := l.start(1, func(c *Config) { c.Keys = keysOf("another", "one") })
	await.True(t, "both see each other", func() bool { return a.sees("n1") && b.sees("n0") })
	hears(t, b, a, "hello")
}
