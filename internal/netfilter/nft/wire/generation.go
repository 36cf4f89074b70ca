package wire

import "golang.org/x/sys/unix"

// AtGeneration returns a transaction that fails with ERESTART if any other has been committed since the ruleset had that
// generation (nfnetlink_rcv_batch, net/netfilter/nfnetlink.c).
func AtGeneration(id uint32) *Transaction {
	tx := &Transaction{}
	tx.add(Table{}, "begin the transaction", func(e *encoder) {
		e.Reset() // replace the usual first message of the batch by one with the generation
		e.Begin(unix.NFNL_MSG_BATCH_BEGIN, 0, 0)
		e.Append(unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, unix.NFNL_SUBSYS_NFTABLES)
		e.Put32(unix.NFNL_BATCH_GENID, id)
		e.End()
	})
	return tx
}
