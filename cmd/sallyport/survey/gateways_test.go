package survey

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/host/status"
)

func TestTheGatewayThatACommandGoesTo(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	group := func(replicas int, holder string, pods ...string) (gs Gateways) {
		for _, pod := range pods {
			vips := []status.VIP{{Addr: vip, Replicas: replicas, Holder: holder, Held: pod == holder}}
			gs = append(gs, Member{Pod: pod, Node: "node-" + pod, Status: &status.Status{VIPs: vips}})
		}
		return gs
	}
	chosen := func(m Member, err error) string { return fmt.Sprintf("pod %s, %v", m.Pod, err) }
	for _, c := range [][2]string{
		{chosen(group(3, "b", "a", "b").Holder(vip)), "pod b,"},
		{chosen(group(3, "c", "a", "b").Holder(vip)), "none of the gateways that answer (a, b) holds"},
		{chosen(group(3, "", "a").Survivor("")), "pod a,"},
		{chosen(group(3, "", "a").Survivor("b")), "name one of"},
		{chosen(group(3, "", "a", "b").Survivor("a")), "a quorum of the gateways is running"},
		{chosen(group(5, "", "a", "b").Survivor("")), "name one of"},
		{chosen(group(5, "", "a", "b").Survivor("node-b")), "pod b,"},
		{chosen(group(5, "a", "a", "b").Survivor("b")), "gateway a holds"},
	} {
		if !strings.Contains(c[0], c[1]) {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
