package tunnel

import (
	"maps"
	"net/netip"
	"testing"
)

func TestTheFirstClaimCounts(t *testing.T) {
	marks := Marks{Mask: 0x1f00, Given: map[netip.Addr]int{vipB: 5, local: 6}}
	claim := func(v netip.Addr, slot int) Rule {
		return Config{Marks: marks}.reservation(PolicyRoute{Remote: Remote{VIP: v}, Mark: marks.Value(slot)}, 5300+slot)[0]
	}
	got := marks.Reserved([]Rule{
		{Value: 0x300, Mask: 0x1f00, Table: 5303}, claim(vipA, 5), claim(vipB, 5), claim(vipA, 7), claim(vipB, 8), claim(vipB, 5),
		{Value: 0x900, Mask: 0xff00, ReservedFor: local}, // of another --mark-mask
	}).Given
	if want := map[netip.Addr]int{vipA: 5, vipB: 8, local: 6}; !maps.Equal(got, want) {
		t.Errorf("slots %v, want %v", got, want)
	}
}
