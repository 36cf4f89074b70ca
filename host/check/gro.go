//go:build linux

package check

import (
	"slices"

	generic "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// MergesUDP returns, by interface, the enabled ethtool features with which GRO merges forwarded UDP packets. It leaves out
// what it cannot read.
func MergesUDP() map[string][]string {
	family, err := generic.GenlFamilyGet(unix.ETHTOOL_GENL_NAME)
	if err != nil {
		return nil
	}
	sock, err := netlink.Open(netlink.Config{Protocol: unix.NETLINK_GENERIC})
	if err != nil {
		return nil
	}
	defer sock.Close()
	var request netlink.Request
	request.Begin(family.ID, unix.NLM_F_DUMP, 0)
	// This is struct genlmsghdr: the command, the version, and two reserved bytes.
	request.Append(unix.ETHTOOL_MSG_FEATURES_GET, unix.ETHTOOL_GENL_VERSION, 0, 0)
	request.End()
	found := map[string][]string{}
	_ = sock.Ask(&request, func(reply []byte) error {
		device := reply[unix.GENL_HDRLEN:]
		name := stringsAt(device, unix.ETHTOOL_A_FEATURES_HEADER, unix.ETHTOOL_A_HEADER_DEV_NAME)
		active := stringsAt(device, unix.ETHTOOL_A_FEATURES_ACTIVE, unix.ETHTOOL_A_BITSET_BITS, unix.ETHTOOL_A_BITSET_BITS_BIT, unix.ETHTOOL_A_BITSET_BIT_NAME)
		for _, feature := range []string{"rx-udp-gro-forwarding", "rx-gro-list"} {
			if len(name) == 1 && slices.Contains(active, "rx-gro") && slices.Contains(active, feature) {
				found[name[0]] = append(found[name[0]], feature)
			}
		}
		return nil
	})
	return found
}

// stringsAt returns the strings at a path of nested netlink attributes.
func stringsAt(attributes []byte, path ...uint16) (found []string) {
	if len(path) == 0 {
		return []string{unix.ByteSliceToString(attributes)}
	}
	_ = netlink.Attributes(attributes, func(kind uint16, value []byte) error {
		if kind == path[0] {
			found = append(found, stringsAt(value, path[1:]...)...)
		}
		return nil
	})
	return found
}
