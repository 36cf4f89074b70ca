package nft

import (
	"errors"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// LacksReversePath reports whether the kernel cannot do a reverse-path check in nftables (netfilter.Match.WrongInterface). That
// check needs the fib expression, CONFIG_NFT_FIB_IPV4. Without it, the check matches no packet.
//
// A trial of wire.WrongInterface would always succeed, because package wire falls back to a substitute. So the trial uses
// wire.DstNotLocal, a fib expression without a substitute. The kernel rejects an unknown expression with ENOENT.
var LacksReversePath = sync.OnceValue(func() bool {
	lacks, _ := withConn(func(c *wire.Conn) (bool, error) { // an apply reports any other error
		return errors.Is(try(c, ipv4, feature{hook: netfilter.ForwardFilter, rule: wire.DstNotLocal}), unix.ENOENT), nil
	})
	return lacks
})
