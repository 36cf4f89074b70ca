// Package hostfirewall handles the host's own iptables rules, both legacy and nft. It keeps Sallyport's accept rules in chains
// whose policy is DROP. It also counts the packets of Sallyport that the host's firewall drops, and finds rules that write
// Sallyport's bits of the fwmark.
//
// The accept rules go at the end of FORWARD, INPUT and OUTPUT, so that traffic which a NetworkPolicy denies stays denied.
//
// The nftables table sally_wall only counts. It counts the tunnel's packets before and after the host's firewall, and
// `sallyport doctor` reports the difference as drops. The agent and the gateway count their forwarded packets in the same way,
// each in its own table.
package hostfirewall
