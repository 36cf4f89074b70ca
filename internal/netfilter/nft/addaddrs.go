package nft

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// AddAddrs adds addresses to a netfilter.Set, in those of the tables that exist. It is for tables that a process has left behind.
func AddAddrs(set string, addrs []netip.Addr, tables ...string) error {
	_, err := withConn(func(c *wire.Conn) (none struct{}, err error) {
		for _, name := range tables {
			for _, addr := range addrs {
				var tx wire.Transaction
				table := wire.Table{Family: wire.IP(inet.FamilyOf(addr)), Name: name}
				tx.AddElements(table, wire.Set{Name: objectName(set)}, wire.Element{Key: wire.Addr(addr)})
				if failure := c.Commit(&tx); failure != nil && !errors.Is(failure, unix.ENOENT) {
					err = errors.Join(err, fmt.Errorf("add %s to table %s: %w", addr, table, failure))
				}
			}
		}
		return none, err
	})
	return err
}
