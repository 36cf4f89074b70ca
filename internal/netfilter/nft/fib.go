package nft

import (
	"errors"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// LacksReversePath reports whether netfilter.Match.WrongInterface matches no packet, for want of CONFIG_NFT_FIB_IPV4.
var LacksReversePath = sync.OnceValue(func() bool {
	lacks, _ := withConn(func(c *wire.Conn) (bool, error) { // an apply reports any other error
		return errors.Is(try(c, ipv4, feature{hook: netfilter.ForwardFilter, rule: wire.DstNotLocal}), unix.ENOENT), nil
	})
	return lacks
})
