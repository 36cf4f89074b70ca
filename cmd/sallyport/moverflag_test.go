//go:build linux

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/vip"
)

func TestTheMoverFlag(t *testing.T) {
	for _, c := range []struct {
		flag            string
		cloud, voteOnly bool
		want            string
	}{
		{" sh  script ", true, false, "[sh script] <nil>"},
		{"", false, false, "[] <nil>"},
		{"sh", false, false, "add ,cloud"},
		{"/nonexistent aws", true, false, "--mover /nonexistent: "},
		{"/nonexistent aws", true, true, "<nil>"},
	} {
		if got := fmt.Sprint(moverOf(c.flag, []vip.VIP{{Cloud: c.cloud}}, c.voteOnly)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
