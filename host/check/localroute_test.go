//go:build linux

package check

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/vip"
)

func TestALocalRouteToACloudVIPIsReportedWithACommandThatRemovesIt(t *testing.T) {
	netns.Test(t)
	ip := func(args string) {
		t.Helper()
		if out, err := exec.Command("ip", strings.Fields(args)...).CombinedOutput(); err != nil {
			t.Fatalf("ip %s: %v: %s", args, err, out)
		}
	}
	vips, err := vip.ParseAll([]string{"198.51.100.10,cloud", "198.51.100.11,cloud", "2001:db8::10,cloud"})
	if err != nil {
		t.Fatal(err)
	}
	ip("address add 198.51.100.11/32 dev lo")          // as on its holder
	ip("route add local 2001:db8::10 dev lo proto 83") // left by a slow claim
	ip("route add local 198.51.100.10 dev lo proto 66")
	ip("route add local 2001:db8::/96 dev lo proto 66")
	problems := LocalRoutes(vips)
	if len(problems) != 2 {
		t.Fatalf("%v, want two problems", problems)
	}
	for _, p := range problems {
		_, command, _ := strings.Cut(p.Message, "then run ip ")
		ip(command)
	}
	if problems = LocalRoutes(vips); len(problems) != 0 {
		t.Errorf("still %v", problems)
	}
}
