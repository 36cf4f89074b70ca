package status

// Retry says how soon a route's connection retransmits a packet that was lost while a VIP moved.
type Retry struct {
	AfterSeconds float64 `json:"afterSeconds"`
	Connections  uint64  `json:"connections"` // opened with this setting
}
