package status

// Audit is the state of a gateway's audit log, which records the connections of audited routes.
type Audit struct {
	Lines     uint64 `json:"lines"`           // written
	Unwritten uint64 `json:"unwritten"`       // lines that could not be written to disk
	Missing   uint64 `json:"missing"`         // connections left out under overload
	Gaps      uint64 `json:"gaps"`            // how many separate times connections were left out
	Error     string `json:"error,omitempty"` // why the log cannot be written
}
