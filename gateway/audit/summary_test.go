package audit

import (
	"net/netip"
	"testing"
)

func TestASummaryCountsAllInBoundedRows(t *testing.T) {
	s, total := Summary{}, uint64(0)
	for i := range maxRows + 100 {
		s.Add(&Record{Time: minute(i), Route: "r", VIP: theVIP, Destination: netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})})
	}
	rows := s.Rows()
	for _, row := range rows {
		total += row.Connections
	}
	if rest := rows[0]; len(rows) != maxRows+1 || total != maxRows+100 || rest.Connections != 100 || rest.First != minute(maxRows) || rest.Last != minute(maxRows+99) {
		t.Errorf("%d rows count %d connections, and the first is %+v", len(rows), total, rest)
	}
}
