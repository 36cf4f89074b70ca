package nft

import (
	"errors"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

type family = wire.Family

const ipv4, ipv6 = wire.IPv4, wire.IPv6

// withConn calls use with a new connection in the network namespace of the calling thread.
func withConn[T any](use func(*wire.Conn) (T, error)) (result T, err error) {
	c, err := wire.Open()
	if err != nil {
		return result, err
	}
	defer c.Close()
	return use(c)
}

// ask sends a netlink query on a connection of its own: see wire.Conn.Ask. A kernel without nftables counts as having no
// objects.
func ask(q wire.Query, visit func(kind uint16, value string) error, end func()) error {
	_, err := withConn(func(c *wire.Conn) (none struct{}, err error) { return none, c.Ask(q, visit, end) })
	if errors.Is(err, wire.ErrNoNFTables) {
		return nil
	}
	return err
}
