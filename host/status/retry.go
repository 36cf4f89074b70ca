package status

// Retry reports a shortened TCP retransmission timeout that an agent sets on the connections that it sends through a VIP
// (--syn-retry or --request-retry). With it, a packet that was lost while a VIP moved is sent again sooner.
type Retry struct {
	AfterSeconds float64 `json:"afterSeconds"` // the timeout
	Connections  uint64  `json:"connections"`  // opened with this setting
}
