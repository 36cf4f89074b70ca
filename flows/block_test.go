package flows_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/flows"
)

func TestABlockAddressReachesOnlyStandbysThatKnowBlocks(t *testing.T) {
	for _, a := range []netip.Addr{netip.MustParseAddr("198.19.0.7"), netip.MustParseAddr("2001:db8::7")} {
		key := flows.Key{Src: a.Next(), Dst: a.Prev(), Protocol: 6}
		changes := []flows.Change{{Op: flows.Put, Flow: flows.Flow{Key: key, As: a}}, {Op: flows.Put, Flow: flows.Flow{Key: key}}}
		batch := flows.Batch{Needs: flows.KnowsBlocks, Frame: flows.Encode(flows.Message{Kind: flows.Changes, Changes: changes})}
		for features, want := range map[uint64][]flows.Change{flows.KnowsBlocks: changes, flows.KnowsCallbacks | flows.KnowsPools: changes[1:]} {
			if got, err := flows.Decode(batch.For(features).Frame); err != nil || !slices.Equal(got.Changes, want) {
				t.Errorf("a standby with the features %b gets %v (%v), want %v", features, got.Changes, err, want)
			}
		}
	}
}
