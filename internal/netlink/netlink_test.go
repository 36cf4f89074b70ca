package netlink

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
)

func sample() []byte {
	var r Request
	r.Begin(7, unix.NLM_F_ACK, 9)
	at := r.Nest(1)
	r.PutText(2, "abcd")
	r.Put16(3, 0x0102)
	r.Close(at)
	r.Put(4, 5)
	r.End()
	return r.Bytes()
}

func TestWhatIsWrittenIsRead(t *testing.T) {
	got := map[uint16]string{}
	var collect func(kind uint16, value string) error
	collect = func(kind uint16, value string) error {
		if kind == 1 {
			return Attributes(value, collect)
		}
		got[kind] = value
		return nil
	}
	err := Messages(sample(), func(h Header, body []byte) error {
		if h != (Header{Type: 7, Flags: unix.NLM_F_ACK | unix.NLM_F_REQUEST, Seq: 9}) {
			t.Errorf("header %+v", h)
		}
		return Attributes(string(body), collect)
	})
	if err != nil || len(got) != 3 || got[2] != "abcd\x00" || got[3] != "\x01\x02" || got[4] != "\x05" {
		t.Errorf("%#v, %v", got, err)
	}
}

func TestATruncatedAttributeIsAnError(t *testing.T) {
	body := sample()[unix.NLMSG_HDRLEN:]
	for _, size := range []int{1, 3, 5, 23, 26} {
		if err := Attributes(body[:size], func(uint16, []byte) error { return nil }); !errors.Is(err, ErrTruncated) {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

func FuzzMessages(f *testing.F) {
	f.Add(sample())
	f.Fuzz(func(t *testing.T, datagram []byte) {
		var walk func(uint16, []byte) error
		walk = func(_ uint16, value []byte) error {
			if !bytes.Contains(datagram, value) {
				t.Errorf("%x is no part of the datagram", value)
			}
			_ = Attributes(value, walk)
			return nil
		}
		_ = Messages(datagram, func(h Header, body []byte) error {
			_ = ParseError(h, body)
			return walk(0, body)
		})
	})
}

func open(t *testing.T) *Socket {
	t.Helper()
	s, err := Open(Config{Protocol: unix.NETLINK_ROUTE})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func listLinks() *Request {
	var r Request
	r.Begin(unix.RTM_GETLINK, unix.NLM_F_DUMP, 0)
	r.Append(make([]byte, unix.SizeofIfInfomsg)...)
	r.End()
	return &r
}

func TestASocketIsUsableAfterAFailedDump(t *testing.T) {
	netns.Test(t)
	s, enough, links := open(t), errors.New("enough"), 0
	if err := s.Ask(listLinks(), func([]byte) error { return enough }); !errors.Is(err, enough) {
		t.Errorf("the callback's error became %v", err)
	}
	if err := s.Ask(listLinks(), func([]byte) error { links++; return nil }); err != nil || links == 0 {
		t.Errorf("%d links, %v", links, err)
	}
	_ = s.Close()
	if err := s.Ask(listLinks(), nil); !errors.Is(err, os.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

func TestMessagesOfOtherProcessesAreIgnored(t *testing.T) {
	netns.Test(t)
	s, other := open(t), open(t)
	if err := unix.Sendto(other.FD(), sample(), 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Pid: s.Port()}); err != nil {
		t.Fatal(err)
	}
	if err := s.ReceiveQueued(func(Header, []byte) error { return errors.New("a forged message was passed on") }); err != nil {
		t.Error(err)
	}
}
