package status

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/vip"
)

// Cloud is what one gateway's mover knows about a VIP.
type Cloud struct {
	State  vip.CloudState `json:"state"`
	Since  time.Time      `json:"since"`
	Anchor netip.Addr     `json:"anchor,omitzero"`
	// Checked is when the cloud last answered a check.
	Checked time.Time `json:"checked,omitzero"`
	// Error is the output of the mover's last run, if that failed.
	Error string `json:"error,omitempty"`
	// Calls counts the mover's runs by verb and result.
	Calls map[string]map[string]uint64 `json:"calls"`
	// Problems are also among those of the status.
	Problems []cluster.Problem `json:"-"`
}
