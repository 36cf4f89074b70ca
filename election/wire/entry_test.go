package wire

import (
	"bytes"
	"maps"
	"testing"

	"github.com/sallyport/sallyport/election"
)

func TestEachKindOfEntryKeepsItsKeys(t *testing.T) {
	for _, c := range []struct {
		entry election.Entry
		keys  map[int]any
	}{
		{election.Entry{Kind: election.Heartbeat, Uptime: 50, Digest: 60, Reach: election.Answered}, map[int]any{5: 50, 6: 60, 7: "+"}},
		{election.Entry{Kind: election.Heartbeat, Reach: election.Announced}, nil},
		{election.Entry{Kind: election.Heartbeat, Reach: election.Unannounced}, map[int]any{7: "-"}},
		{election.Entry{Kind: election.PreVoteGranted, For: 60}, map[int]any{6: 60}},
		{election.Entry{Kind: election.Grant, Extension: 50, For: 60}, map[int]any{5: 50, 6: 60}},
		{election.Entry{Kind: election.Ack, Extension: 50, For: 60}, map[int]any{5: 50, 6: 60}},
		{election.Entry{Kind: election.Refuse, Wait: 50, For: 60, Objector: "n1"}, map[int]any{5: 50, 6: 60, 7: "n1"}},
		{election.Entry{Kind: election.Release, Successor: "n2"}, map[int]any{7: "n2"}},
		{election.Entry{Kind: election.Accept, For: 60}, map[int]any{6: 60}},
	} {
		c.entry.VIP = "192.0.2.10"
		keys := map[int]any{1: c.entry.Kind, 2: c.entry.VIP, 3: 0}
		maps.Copy(keys, c.keys)
		want := must(encoding.Marshal(map[int]any{1: "n1", 2: 1, 3: 3, 4: election.Timing{}, 7: []any{keys}}))
		msg := election.Message{From: "n1", Incarnation: 1, Replicas: 3, Entries: []election.Entry{c.entry}}
		if got := must(Encode(msg)); !bytes.Equal(got, want) {
			t.Errorf("%+v is encoded as %x, want %x", c.entry, got, want)
		}
		if got, err := Decode(want); err != nil || got.Entries[0] != c.entry {
			t.Errorf("%v is decoded as %+v (%v), want %+v", keys, got.Entries, err, c.entry)
		}
	}
}

func TestAReachOfALaterReleaseIsUnknown(t *testing.T) {
	if got := (entry{Kind: election.Heartbeat, Text: "later"}).unpack().Reach; got != election.UnknownReach {
		t.Errorf("it is read as %d", got)
	}
}
