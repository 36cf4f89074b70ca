package status

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/vip"
)

// Cloud is the state of a cloud VIP according to one gateway's mover: the command that tells the cloud's API where to deliver
// the VIP.
type Cloud struct {
	State vip.CloudState `json:"state"`
	Since time.Time      `json:"since"` // when State last changed
	// Anchor is the private address of this host that the cloud maps the VIP to, if any.
	Anchor netip.Addr `json:"anchor,omitzero"`
	// Checked is when the cloud last answered a check.
	Checked time.Time `json:"checked,omitzero"`
	// Error is the output of the mover's last run, if that failed.
	Error string `json:"error,omitempty"`
	// Calls counts the mover's runs by verb (its argument, such as "check" or "move") and then by result.
	Calls map[string]map[string]uint64 `json:"calls"`
	// Problems are left out of the JSON here, because Status.Problems has them too.
	Problems []cluster.Problem `json:"-"`
}
