// Package announce claims a VIP for this host, and announces it by gratuitous ARP or NDP for as long as the host holds
// it.
//
// Gratuitous ARP is sent both as a request and as a reply, several times in the first seconds, and then every 30
// seconds. The repeats of all VIPs share one rate limit for each interface, because switches limit ARP for each port.
//
// The holder also probes for another host with the same address, three seconds after the claim. An earlier probe might be
// answered by the previous holder, or by a switch's ARP suppression cache. If the probe came before the claim, a forged answer
// could keep every gateway from claiming the VIP. If another host claims the VIP, the holder defends it at most once every 10
// seconds, and never gives it up (RFC 5227, section 2.4 (c)).
//
// A VIP that no route or connection uses is the exception: package gateway/arp probes before the claim, and does not add the
// address if another host has it.
package announce
