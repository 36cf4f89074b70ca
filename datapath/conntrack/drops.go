package conntrack

import (
	"encoding/binary"
	"fmt"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Drops returns how many packets conntrack has dropped, as it does when its table is full. The counter wraps.
func Drops() (drops uint32, err error) {
	const getStats, ctaStatsDrop = unix.NFNL_SUBSYS_CTNETLINK<<8 | 4, 10 // IPCTNL_MSG_CT_GET_STATS_CPU and CTA_STATS_DROP
	request := nl.NewNetlinkRequest(getStats, unix.NLM_F_DUMP)
	request.AddData(&nl.Nfgenmsg{Version: nl.NFNETLINK_V0})
	perCPU, err := request.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil {
		return 0, fmt.Errorf("read conntrack's statistics: %w", err)
	}
	for _, message := range perCPU {
		counters, err := nl.ParseRouteAttr(message[nl.SizeofNfgenmsg:])
		if err != nil {
			return 0, fmt.Errorf("read conntrack's statistics: %w", err)
		}
		for _, c := range counters {
			if c.Attr.Type == ctaStatsDrop {
				drops += binary.BigEndian.Uint32(c.Value)
			}
		}
	}
	return drops, nil
}
