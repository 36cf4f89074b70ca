package wire

import (
	"reflect"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
)

const laterFault cluster.Faults = 1 << 40

// accepts returns a full message of Accepts with the faults.
func accepts(faults cluster.Faults) election.Message {
	msg := election.Message{From: "n1", Incarnation: 1, Replicas: 3, Hints: election.Hints{Pause: time.Second}}
	for range election.MaxEntries {
		health := election.Health{Faults: faults, Recovering: true}
		msg.Entries = append(msg.Entries, election.Entry{Kind: election.Accept, VIP: "192.0.2.10", Health: health})
	}
	return msg
}

func TestASeventeenthKindOfFaultArrives(t *testing.T) {
	sent := accepts(laterFault | cluster.Routing.WithSubject("payments"))
	got, err := Decode(must(Encode(sent)))
	if err != nil || !reflect.DeepEqual(got, sent) {
		t.Fatalf("got %+v (%v), want %+v", got, err, sent)
	}
	if laterFault.Compare(0) <= 0 || len(laterFault.Names()) != 1 {
		t.Errorf("the fault %q does not count against its gateway", laterFault)
	}
}

func TestTheLastReleaseReadsAndWritesPackedFaults(t *testing.T) {
	var old struct {
		Entries []struct {
			Wait int64 `cbor:"5,keyasint"`
		} `cbor:"7,keyasint"`
	}
	data := must(Encode(accepts(laterFault | cluster.Routing)))
	if err := cbor.Unmarshal(data, &old); err != nil || old.Entries[0].Wait != 0b1001 {
		t.Errorf("it reads %+v (%v)", old, err)
	}
	packed := map[int]any{1: "n1", 2: 1, 3: 3, 7: []any{map[int]any{1: election.Accept, 2: "192.0.2.10", 5: 0b1001}}}
	got, err := Decode(must(cbor.Marshal(packed)))
	if want := accepts(cluster.Routing).Entries[0]; err != nil || got.Entries[0] != want {
		t.Errorf("its Accept is read as %+v (%v)", got.Entries, err)
	}
}
