// Package apply writes an agent's or a gateway's nftables table, tunnel device, ip rules and kernel routes, and repairs them
// when other software changes them. It also keeps Sallyport's accept rules in the host's firewall, and reports the packets that
// this firewall drops. A failure in one address family does not affect the other.
package apply
