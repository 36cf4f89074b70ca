// Package alive proves to the gateway's nftables rules that its process lives. Only a living process replicates new connections,
// but the rules outlive it, and forward until the lease ends.
//
// The proof is a fwmark on each connection's first packet. A table sets it that the process owns (NFT_TABLE_F_OWNER, Linux 5.12).
// No other program can remove that table, and the kernel deletes it when the process ends. The gateway's SNAT chain runs next,
// and drops a packet without the fwmark. A paused process keeps its table: it replicates its backlog when it resumes.
package alive

import (
	"log/slog"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/snat"
)

const (
	tableName = "sally_alive"
	chainName = "prove"
	// beforeSNAT is just before the hook in which the kernel runs all SNAT chains. No NAT chain can precede the gateway's.
	beforeSNAT = 99
	confirmed  = 1 << 3 // IPS_CONFIRMED, which only a connection's first packet lacks
)

// Proof keeps the tables. It must stay reachable, because they end with its sockets.
type Proof struct {
	cfg    snat.Config
	log    *slog.Logger
	owners map[inet.Family]*wire.Conn // by address family; nil if the kernel has rejected the table
}

// New returns a Proof. It writes nothing.
func New(cfg snat.Config, log *slog.Logger) *Proof {
	return &Proof{cfg: cfg, log: log, owners: map[inet.Family]*wire.Conn{}}
}

// Give creates an address family's table at the first call, and reports whether it exists. Calls must not overlap.
func (p *Proof) Give(family inet.Family) bool {
	if _, tried := p.owners[family]; !tried {
		conn, err := p.create(wire.Table{Family: wire.IP(family), Name: tableName})
		if err != nil {
			p.log.Info("a killed holder will accept connections until its lease ends: the kernel rejects a table with an owner, "+
				"as it does before Linux 5.12", "table", tableName, "error", err)
		}
		p.owners[family] = conn
	}
	return p.owners[family] != nil
}

func (p *Proof) create(t wire.Table) (*wire.Conn, error) {
	conn, err := wire.Open()
	if err != nil {
		return nil, err
	}
	mark := p.cfg.ReplyMark()
	setMark := wire.Mark.SetTo(wire.Mark.Bits(wire.Native(^mark.Mask), wire.Native(mark.Value)))
	first := wire.All(wire.ConnStatus.Masked(wire.Native(confirmed)).Is(wire.Native(0)), wire.ConnZone.Is(wire.Zone(p.cfg.Zone)))
	var tx wire.Transaction
	tx.AddTable(t, 0) // a restored ruleset may have a copy without an owner, which cannot get one
	tx.DeleteTable(t)
	tx.AddTable(t, wire.Owner)
	tx.AddChain(t, chainName, wire.Filter(unix.NF_INET_POST_ROUTING, beforeSNAT))
	tx.AddRule(t, chainName, "the gateway's process lives", first, wire.In(p.cfg.Tunnel.Device), setMark)
	tx.AddRule(t, chainName, "the gateway's process lives", first, wire.Out(p.cfg.Tunnel.Device), setMark)
	if err := conn.Commit(&tx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}
