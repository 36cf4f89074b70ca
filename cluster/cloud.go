package cluster

// Reasons of the Problems of VIPs in a cloud. A mover is the helper program that asks the cloud's API to deliver a VIP to a
// gateway.
const (
	NotDelivered Reason = "NotDelivered" // the cloud does not deliver a VIP to its holder
	MoverFails   Reason = "MoverFails"   // a gateway's mover fails
	Contested    Reason = "Contested"    // other software keeps moving a VIP away from its holder
)
