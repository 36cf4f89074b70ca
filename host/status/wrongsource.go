package status

import "net/netip"

// WrongSource is a pod whose connections have bypassed the VIP, with one of those connections.
type WrongSource struct {
	Namespace   string         `json:"namespace"`
	Name        string         `json:"name"`
	Route       string         `json:"route"`
	Destination netip.AddrPort `json:"destination"`
	Source      netip.Addr     `json:"source"` // the source address that the connection had instead of the VIP
}
