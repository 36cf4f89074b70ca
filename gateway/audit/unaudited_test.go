package audit

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestTheHolderListsItsUnauditedRoutes(t *testing.T) {
	off, moved := audited, audited
	off.Audit, moved.Audit = false, false
	moved.Sources = cluster.Sources{theVIP: netip.MustParseAddr("198.19.0.1")}
	b := Tracker{Gateway: "a"}
	var d *Directory
	for i, step := range []struct {
		route  cluster.PlannedRoute
		holder string // "": no news; "?": unknown
		want   string // the list in each record
	}{
		{audited, "a", "[]"},
		{off, "", "[payments=192.0.2.10]"},
		{off, "", ""},
		{moved, "", "[payments=192.0.2.10 payments=198.19.0.1]"},
		{audited, "?", ""},
		{audited, "a", "[]"},
		{off, "b", "[]"},
		{off, "a", "[payments=192.0.2.10]"},
	} {
		d = NewDirectory(planOf("web", step.route), d)
		b.Learn(d)
		var records []Record
		if step.holder == "?" {
			b.SetHolderUnknown(theVIP)
		} else if step.holder != "" {
			records = b.SetHolder(nil, theVIP, step.holder, minute(i), d)
		}
		var got string
		for _, r := range b.NoteUnaudited(records, minute(i)) {
			read, err := Parse(r.Append(nil))
			if err != nil {
				t.Fatal(err)
			}
			got += fmt.Sprint(read.Unaudited)
		}
		if got != step.want {
			t.Errorf("step %d records %q, want %q", i, got, step.want)
		}
	}
}

func TestAHolderRecordOfManyUnauditedRoutesStaysReadable(t *testing.T) {
	for count, tooMany := range map[int]bool{1000: false, 4096: true} {
		var plan cluster.Plan
		for i := range count {
			plan.Routes = append(plan.Routes, cluster.PlannedRoute{Name: fmt.Sprint("tenant-", i), VIPs: audited.VIPs})
		}
		b, d := Tracker{Gateway: strings.Repeat("n", 253)}, NewDirectory(plan, nil)
		b.Learn(d)
		b.SetHolder(nil, theVIP, b.Gateway, began, d)
		line := b.Holders(began)[0].Append(nil)
		r, err := Parse(line)
		isReadable := err == nil && len(line) < 64<<10
		isListed := len(r.Unaudited) == count
		if !isReadable || r.TooManyUnaudited != tooMany || isListed == tooMany {
			t.Errorf("%d routes take %d bytes, and read as %d (%v)", count, len(line), len(r.Unaudited), err)
		}
	}
}
