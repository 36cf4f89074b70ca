// Package hostfirewall deals with the host's own iptables rules, in both variants. It keeps our accept rules in chains
// whose policy is DROP, counts the packets of ours that the host's firewall drops, and finds rules that write our marks.
//
// The accept rules go at the end of FORWARD, INPUT and OUTPUT, so that traffic which a NetworkPolicy denies stays
// denied. The table sally_wall drops nothing. It counts the tunnel's packets before and after the host's firewall, and
// doctor reports the difference. Each program counts its forwarded packets likewise, in its own table.
package hostfirewall
