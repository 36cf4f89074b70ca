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
func LacksReversePath() bool {
	return fibTrial.isMissing(func() error {
		_, err := withConn(func(c *wire.Conn) (none struct{}, err error) {
			return none, try(c, ipv4, feature{hook: netfilter.ForwardFilter, rule: wire.DstNotLocal})
		})
		return err
	})
}

var fibTrial cachedTrial

// cachedTrial remembers whether the kernel has an expression, once a trial has given a clear answer.
type cachedTrial struct {
	mu       sync.Mutex
	answered bool
	missing  bool
}

// isMissing runs the trial, unless an earlier one has succeeded or returned ENOENT. Any other error, such as a lack of memory,
// says nothing about the expression. The result is then false, and the next call tries again.
func (t *cachedTrial) isMissing(trial func() error) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.answered {
		err := trial()
		t.missing = errors.Is(err, unix.ENOENT)
		t.answered = err == nil || t.missing
	}
	return t.missing
}
