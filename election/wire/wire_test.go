package wire

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/election"
)

func message() election.Message {
	return election.Message{
		From: "n1", Incarnation: 1 << 63, Replicas: 3, Timing: election.Profiles["default"], Voters: []string{"n1", "n2"}, VIPs: []string{"192.0.2.10", "192.0.2.11"},
		Entries: []election.Entry{
			{Kind: election.Heartbeat, VIP: "192.0.2.10", Term: 7, Sent: time.Hour},
			{Kind: election.Refuse, VIP: "2001:db8::10", Term: 9, Wait: time.Millisecond, For: 1<<64 - 1},
		},
	}
}

func TestRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		msg := message()
		msg.Incarnation = rapid.Uint64Min(1).Draw(t, "incarnation")
		msg.Leaving = rapid.Bool().Draw(t, "leaving")
		msg.TotalVIPs = rapid.IntRange(0, 1000).Draw(t, "of")
		msg.Own = rapid.SampledFrom([][]string{nil, {"192.0.2.10"}}).Draw(t, "own")
		msg.Floating = rapid.SampledFrom([][]string{nil, {"192.0.2.11"}}).Draw(t, "floating")
		msg.Timing.Drift = rapid.Float64Range(0, 0.1).Draw(t, "drift")
		msg.Entries[0].Term = rapid.Uint64Max(election.MaxTerm).Draw(t, "term")
		msg.Entries[0].Sent = time.Duration(rapid.Int64Min(0).Draw(t, "sent"))
		data, err := Encode(msg)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Decode(data)
		if err != nil || !reflect.DeepEqual(got, msg) {
			t.Fatalf("%+v became %+v, %v", msg, got, err)
		}
	})
}

// The gossip refuses a message that exceeds its datagram, and the VIPs in it would lose their holder.
func TestEveryMessageFitsOneDatagram(t *testing.T) {
	const payload = 1400 - 70 // less the sender's name
	for _, format := range []string{"192.168.100.1%02d", "2001:db8:1234:5678:9abc:def0:1234:56%02d"} {
		for _, prefix := range []string{"n", "ip-10-123-123-123.eu-central-1.compute.internal-"} {
			cfg := election.Config{Incarnation: 1 << 63, Replicas: 3, Timing: election.Profiles["default"], Digests: map[string]uint64{}}
			for i := range 30 {
				cfg.VIPs = append(cfg.VIPs, fmt.Sprintf(format, i))
				cfg.Digests[cfg.VIPs[i]] = 1 << 63
			}
			now := 1000 * time.Hour
			var group []*election.Machine
			var deliver func(from int, r election.Ready)
			deliver = func(from int, r election.Ready) {
				for _, out := range r.Send {
					if data, err := Encode(out.Message); err != nil || len(data)+len(out.Message.From) > payload {
						t.Fatalf("%d bytes (%v) for %d entries and %d VIPs like %s", len(data), err, len(out.Message.Entries), len(out.Message.VIPs), cfg.VIPs[0])
					}
					for to, m := range group {
						if to != from && (out.To == "" || out.To == fmt.Sprint(prefix, to)) {
							deliver(to, m.Step(now, out.Message))
						}
					}
				}
			}
			for i := range cfg.Replicas {
				cfg.ID = fmt.Sprint(prefix, i)
				m := must(election.New(cfg, now))
				for _, vip := range cfg.VIPs {
					m.SetEligible(now, vip, i == 0, "the first member is to hold all")
				}
				group = append(group, m)
			}
			for end := now + 6*time.Second; now < end; now += 2 * time.Millisecond {
				for i, m := range group {
					deliver(i, m.Tick(now))
				}
			}
			for _, s := range group[0].Status() {
				if s.Role != election.Holder {
					t.Fatalf("%+v", s)
				}
			}
		}
	}
}

func TestDecodeRefuses(t *testing.T) {
	change := func(f func(*election.Message)) []byte {
		msg := message()
		f(&msg)
		data, err := Encode(msg)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	whole := change(func(*election.Message) {})
	unknown, _ := cbor.Marshal(map[int]any{1: "n1", 2: 1, 3: 3, 99: true})
	for name, tt := range map[string]struct {
		data []byte
		want string
	}{
		"nothing":        {nil, "EOF"},
		"half":           {whole[:len(whole)/2], "EOF"},
		"more":           {append(whole[:len(whole):len(whole)], 0), "extraneous"},
		"too large":      {make([]byte, MaxSize+1), "are more than"},
		"unknown field":  {unknown, "unknown field"},
		"a number":       {[]byte{1}, "cannot unmarshal"},
		"no sender":      {change(func(m *election.Message) { m.From = "" }), "name has 0 bytes"},
		"long sender":    {change(func(m *election.Message) { m.From = strings.Repeat("n", 256) }), "name has 256 bytes"},
		"no incarnation": {change(func(m *election.Message) { m.Incarnation = 0 }), "incarnation is zero"},
		"no replicas":    {change(func(m *election.Message) { m.Replicas = 0 }), "replicas is 0"},
		"negative lease": {change(func(m *election.Message) { m.Timing.Lease = -1 }), "timing is"},
		"many voters":    {change(func(m *election.Message) { m.Voters = make([]string, 40) }), "40 voters"},
		"many VIPs":      {change(func(m *election.Message) { m.VIPs = make([]string, 65) }), "65 VIPs"},
		"nameless VIP":   {change(func(m *election.Message) { m.VIPs[0] = "" }), "VIP has 0 bytes"},
		"nameless voter": {change(func(m *election.Message) { m.Voters[0] = "" }), "voter's name"},
		"many entries":   {change(func(m *election.Message) { m.Entries = make([]election.Entry, 25) }), "25 entries"},
		"unknown kind":   {change(func(m *election.Message) { m.Entries[1].Kind = 11 }), "entry 1"},
		"long heir": {change(func(m *election.Message) {
			m.Entries[0].Kind, m.Entries[0].Successor = election.Release, strings.Repeat("n", 256)
		}), "entry 0"},
		"far term":      {change(func(m *election.Message) { m.Entries[0].Term = election.MaxTerm + 1 }), "entry 0"},
		"negative wait": {change(func(m *election.Message) { m.Entries[1].Wait = -1 }), "entry 1"},
	} {
		if _, err := Decode(tt.data); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got error %v, want one with %q", name, err, tt.want)
		}
	}
}

// FuzzDecode: what is accepted can be said again, and means the same.
func FuzzDecode(f *testing.F) {
	data, err := Encode(message())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add([]byte{0xa0})
	f.Fuzz(func(t *testing.T, data []byte) {
		msg, err := Decode(data)
		if err != nil {
			return
		}
		again, err := Encode(msg)
		if err != nil {
			t.Fatalf("encode what was decoded: %v", err)
		}
		if got, err := Decode(again); err != nil || !reflect.DeepEqual(got, msg) {
			t.Fatalf("%+v became %+v, %v", msg, got, err)
		}
	})
}

func TestTheReservedKeyIsIgnored(t *testing.T) {
	data, _ := cbor.Marshal(map[int]any{1: "n1", 2: 1, 3: 3, 12: map[int]any{1: []string{"a later fact"}}})
	if msg, err := Decode(data); err != nil || msg.From != "n1" {
		t.Errorf("the message is %+v, and the error %v", msg, err)
	}
}

func TestHintsTravelUnderTheReservedKey(t *testing.T) {
	sent := election.Message{From: "n1", Incarnation: 1, Replicas: 3, Hints: election.Hints{Pause: time.Second, PauseCountsFor: time.Minute}}
	var keys map[int]any
	if err := cbor.Unmarshal(must(Encode(sent)), &keys); err != nil || len(keys) != 5 || keys[12] == nil {
		t.Fatalf("the message has %v, and the error is %v", keys, err)
	}
	keys[12].(map[any]any)[9] = "a later fact"
	if got, err := Decode(must(cbor.Marshal(keys))); err != nil || got.Hints != sent.Hints {
		t.Errorf("the hints are %+v, and the error is %v", got.Hints, err)
	}
}
