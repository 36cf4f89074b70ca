package summary

import (
	"net/netip"

	"github.com/sallyport/sallyport/host/status"
)

// Block describes a CIDR of egress IPs that moves with a VIP: its holder, and how many of its addresses routes use.
type Block struct {
	CIDR   netip.Prefix `json:"cidr"`
	VIP    netip.Addr   `json:"vip"`
	Holder string       `json:"holder"`
	Used   int          `json:"used"`
	Size   int          `json:"size"`
}

// AppendBlock appends the block of a VIP, if it has one.
func AppendBlock(all []Block, cidr netip.Prefix, vip netip.Addr, holder string, used int) []Block {
	if !cidr.IsValid() {
		return all
	}
	return append(all, Block{CIDR: cidr, VIP: vip, Holder: holder, Used: used, Size: 1 << (cidr.Addr().BitLen() - cidr.Bits())})
}

// Blocks returns the blocks of a gateway's VIPs.
func Blocks(s status.Status) (all []Block) {
	for _, v := range s.VIPs {
		all = AppendBlock(all, v.Block, v.Addr, v.Holder, v.BlockUsed)
	}
	return all
}
