package status

// Retry reports a shortened TCP retransmission timeout that an agent sets on steered connections (--syn-retry or
// --request-retry). With it, a packet that was lost while a VIP moved is sent again sooner.
type Retry struct {
	AfterSeconds float64 `json:"afterSeconds"`
	Connections  uint64  `json:"connections"` // opened with this setting
}
