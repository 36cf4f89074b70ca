// Package hostfirewall handles the host's own iptables rules, both legacy and nft. It keeps Sallyport's accept rules in
// chains whose policy is DROP. It also counts the packets of Sallyport that the host's firewall drops, and finds rules
// that write Sallyport's mark bits.
//
// The accept rules go at the end of FORWARD, INPUT and OUTPUT, so that traffic which a NetworkPolicy denies stays
// denied. The table sally_wall drops nothing. It counts the tunnel's packets before and after the host's firewall, and
// doctor reports the difference. Each program counts its forwarded packets likewise, in its own table.
package hostfirewall
