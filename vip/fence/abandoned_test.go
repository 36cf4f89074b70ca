package fence

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip"
)

func TestOnlyAnAbandonedFenceIsRemoved(t *testing.T) {
	for _, old := range []netip.Addr{addr, netip.MustParseAddr("2001:db8:2::10")} {
		t.Run(old.String(), func(t *testing.T) {
			s := stations(t, old, "a", "b")
			gateway := s["a"]
			agent := gateway.open(t)
			stays := func(when string) {
				t.Helper()
				if err := agent.fence.RemoveAbandoned(TableName); !errors.Is(err, ErrStillNeeded) {
					t.Fatalf("%s: the removal returns %v", when, err)
				}
			}
			gateway.install(t)
			stays("the gateway hangs")
			ethernet.Must(t, gateway.fence.Stop())

			var late *wire.Transaction
			ethernet.Eventually(t, "the gateway has gone", func() bool { // a forked child has the socket until its exec
				late, _ = agent.fence.removal(TableName)
				return late != nil
			})
			next := gateway.open(t)
			next.install(t)
			if err := agent.fence.nft.Commit(late); !errors.Is(err, unix.ERESTART) {
				t.Fatalf("a gateway starts during the removal: the kernel returns %v", err)
			}
			ethernet.Must(t, next.fence.Stop())

			interfaceAddrs, err := gateway.InterfaceAddrs(vip.VIP{Addr: old, Interface: "eth0"})
			ethernet.Must(t, err)
			ethernet.Must(t, gateway.Add(interfaceAddrs[0]))
			stays("the dead gateway's address is left")
			_, err = agent.Reap([]netip.Addr{old})
			ethernet.Must(t, err)
			ethernet.Eventually(t, "the fence is removed", func() bool { return agent.fence.RemoveAbandoned(TableName) == nil })
			agent.Sh(t, fmt.Sprintf("ip addr add %s dev eth0", old))
			ethernet.Eventually(t, "the address answers", func() bool { return s["b"].asks(t) != "" })
		})
	}
}
