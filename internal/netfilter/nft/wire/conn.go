// Package wire speaks nftables over netlink, so that no nft program is needed. It is the one encoder of Sallyport's
// rules: a rule is a list of Statements, and a Transaction changes tables, sets and rules in one step.
//
// google/nftables encodes the expressions. This package frames the messages itself, because the library cannot write
// table flags or maps of counters, and waits for an acknowledgement of every message, which overflows a socket in a
// large transaction.
package wire

import (
	"errors"
	"fmt"
	"maps"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Conn is a connection to nftables. It is safe for concurrent use.
type Conn struct {
	mu             sync.Mutex
	sock           *netlink.Socket
	missingOptions map[string]bool // the CONFIG_ options that this kernel has turned out to lack: see run
}

// ErrNoNFTables means that the kernel has no nftables at all.
var ErrNoNFTables = errors.New("the kernel lacks CONFIG_NF_TABLES")

// Open connects to nftables in the network namespace of the calling thread.
func Open() (*Conn, error) {
	sock, err := netlink.Open(netlink.Config{Protocol: unix.NETLINK_NETFILTER})
	if errors.Is(err, unix.EPROTONOSUPPORT) {
		return nil, ErrNoNFTables
	}
	if err != nil {
		return nil, fmt.Errorf("connect to nftables: %w", err)
	}
	return &Conn{sock: sock, missingOptions: map[string]bool{}}, nil
}

// Close ends the connection, and with it the ownership of the tables that it created with the flag Owner.
func (c *Conn) Close() error { return c.sock.Close() }

// Port returns the netlink port that the kernel names in the events of this connection's transactions.
func (c *Conn) Port() uint32 { return c.sock.Port() }

// Commit carries out all of a transaction, or nothing. It returns the kernel's first refusal.
func (c *Conn) Commit(tx *Transaction) error { return c.run(tx, true) }

// Check returns the error that Commit would, and changes nothing.
func (c *Conn) Check(tx *Transaction) error { return c.run(tx, false) }

// run sends the transaction. Some expressions need a kernel option (CONFIG_...), and have a substitute that works without it.
// If the kernel answers such an operation with ENOENT, run sends the transaction again with the substitutes. If that works,
// later transactions use them from the start.
func (c *Conn) run(tx *Transaction, commit bool) error {
	if tx.Empty() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	failures, err := c.send(tx, c.missingOptions, commit)
	if err != nil || len(failures) == 0 {
		return err
	}
	missingOptions := maps.Clone(c.missingOptions)
	for _, failure := range failures {
		if errors.Is(failure.err, unix.ENOENT) {
			for _, option := range failure.op.options {
				missingOptions[option] = true
			}
		}
	}
	if len(missingOptions) > len(c.missingOptions) {
		if again, err := c.send(tx, missingOptions, commit); err == nil && len(again) == 0 {
			c.missingOptions = missingOptions
			return nil
		}
	}
	return fmt.Errorf("%s: %w", failures[0].op.what, failures[0].err)
}

// operationError is the kernel's error for one operation.
type operationError struct {
	op  operation
	err error
}

// send sends one batch. It asks for no acknowledgement, which not every kernel gives for a batch. None is needed: the kernel
// has done the work and queued its errors when the system call returns.
func (c *Conn) send(tx *Transaction, missingOptions map[string]bool, commit bool) (failures []operationError, err error) {
	batch, err := tx.encode(missingOptions, commit)
	if err != nil {
		return nil, err
	}
	if err := c.sock.Send(batch); err != nil {
		return nil, fmt.Errorf("send a transaction of %d bytes: %w", len(batch), err)
	}
	collectError := func(h netlink.Header, body []byte) error {
		if h.Type != unix.NLMSG_ERROR {
			return nil
		}
		failure := operationError{operation{what: "run the transaction"}, netlink.ParseError(h, body)}
		if i := int(h.Seq) - 1; 0 <= i && i < len(tx.operations) { // operations are numbered from 1
			failure.op = tx.operations[i]
		} else if errors.Is(failure.err, unix.EOPNOTSUPP) { // for the batch as a whole
			failure.err = ErrNoNFTables
		}
		if failure.err != nil {
			failures = append(failures, failure)
		}
		return nil
	}
	var overflowErr error
	for {
		switch err := c.sock.ReceiveQueued(collectError); {
		case errors.Is(err, unix.ENOBUFS): // the socket has overflowed, but the first errors are still queued
			overflowErr = err
		case errors.Is(err, netlink.ErrNothingQueued) && len(failures) == 0:
			return nil, overflowErr
		case errors.Is(err, netlink.ErrNothingQueued):
			return failures, nil
		case err != nil:
			return nil, err
		}
	}
}

// DeleteTable deletes a table. It is no error if there is none.
func (c *Conn) DeleteTable(t Table) error {
	// Asking first is cheaper than a delete that fails: the kernel waits for an RCU grace period when it rolls a transaction
	// back.
	tables, err := c.Tables(t.Family)
	if _, exists := tables[t.Name]; !exists {
		return err
	}
	var tx Transaction
	tx.DeleteTable(t)
	if err := c.Commit(&tx); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

// Unsupported reports whether an error is the one that a kernel gives for a family, hook or expression that it lacks.
// A reference to a missing object gives the same error.
func Unsupported(err error) bool {
	lacksFeature := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EAFNOSUPPORT)
	return lacksFeature || errors.Is(err, ErrNoNFTables)
}
