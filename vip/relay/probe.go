package relay

import (
	"fmt"
	"net"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip"
)

// Probe returns an error if the kernel would refuse the rules of a RoutedRelay for the VIP. The packets of a routed VIP, which
// moves by BGP or a cloud's API, may arrive at any gateway. Those rules pass them on to the holder. Probe changes nothing.
func Probe(v vip.VIP) error {
	nft, err := wire.Open()
	if err != nil {
		return err
	}
	defer nft.Close()
	// The kernel only checks the rules, so lo, whose index is 1, and a zero MAC stand in for the real interfaces.
	const lo = 1
	mac := make(net.HardwareAddr, 6)
	l := Layout{VIPs: []Routed{{VIP: v}}, Device: "lo", SegmentIndex: lo, Underlays: []string{"lo"}, MAC: mac, AllGateways: mac}
	l.usesHeldSet = lacksFIB()
	if v.Cloud {
		// A cloud VIP has further rules, which send packets to partners by the interface and the router in Exit. Any address
		// will do as the router.
		l.VIPs[0].Exit = &Exit{Interface: "lo", Index: lo, Router: v.Addr.Next()}
	}
	var tx wire.Transaction
	l.buildTable(&tx)
	if err := nft.Check(&tx); err != nil {
		return fmt.Errorf("the kernel refuses the relay, which needs %s: %w", l.kernelRequirements(), err)
	}
	return nil
}
