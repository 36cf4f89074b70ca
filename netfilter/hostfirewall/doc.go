// Package hostfirewall deals with the host's own iptables rules, in both variants. It keeps our accept rules in chains
// whose policy is DROP, counts the packets of ours that the host's firewall drops, finds rules that write our marks,
// and removes the rules that earlier releases made with iptables.
//
// The accept rules go at the end of FORWARD, INPUT and OUTPUT, so that traffic which a NetworkPolicy denies stays
// denied. The table sally_wall drops nothing. It counts the tunnel's packets before and after the host's firewall, and
// doctor reports the difference. Each program counts its forwarded packets likewise, in its own table.
//
// iptables-save may not finish on a large node. A start therefore looks for the rules of 0.1.0 only if the kernel has
// an ipset of that release.
package hostfirewall
