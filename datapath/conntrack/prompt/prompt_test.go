package prompt

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestPromptsStayWithinTheKernelsLimitOfAnswers(t *testing.T) {
	for limit, want := range map[int]time.Duration{math.MaxInt32: time.Millisecond, 1000: 20 * time.Millisecond, 0: time.Second} {
		if got := batchEvery(limit); got != want {
			t.Errorf("with tcp_challenge_ack_limit=%d, ten prompts leave every %v, want %v", limit, got, want)
		}
	}
}

func TestAPodWithoutANeighbourEntryIsPrompted(t *testing.T) {
	netns.Test(t)
	pod, err := netns.New(fmt.Sprintf("prompt-%d", os.Getpid()))
	if err != nil {
		t.Fatal(err)
	}
	defer pod.Close()
	const wire = "link set eth0 up\naddr add 10.244.1.%[1]d/24 dev eth0\naddr add 2001:db8::%[1]d/64 dev eth0 nodad\n"
	_, nodeErr := netns.Own().Feed("link add eth0 type veth peer name eth0 netns "+pod.Name+"\n"+fmt.Sprintf(wire, 1), "ip", "-batch", "-")
	_, podErr := pod.Feed(fmt.Sprintf(wire, 2), "ip", "-batch", "-")
	if err := errors.Join(nodeErr, podErr); err != nil {
		t.Fatal(err)
	}
	for _, ends := range [][2]string{{"10.244.1.2", "203.0.113.5"}, {"2001:db8::2", "2001:db8:1::5"}} {
		tuple := conntrack.Tuple{Src: netip.MustParseAddr(ends[0]), SrcPort: 40000, Dst: netip.MustParseAddr(ends[1]), DstPort: 443}
		await.True(t, ends[0]+" is prompted", func() bool { // the link may not be up yet
			sent, err := Send(t.Context(), []conntrack.Entry{{Original: tuple}})
			return err == nil && sent == 1
		})
	}
}
