package relay

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip/layer2"
)

// During a handover, a planned move of a VIP, the old holder relays the VIP's packets to the next one. For a moment no host
// answers ARP or NDP for the VIP. The relayed packets then wait in the kernel's queue for unresolved neighbours
// (unres_qlen_bytes). This file enlarges that queue by netlink, and restores its size afterwards.

// handoverQueueBytes is how many bytes of packets may wait for a VIP's next holder: half a second of 40,000 small packets a
// second, each counted with its 768 bytes of memory. The kernel's default of 208 KB has room for 277 such packets.
const handoverQueueBytes = 16 << 20

// Attributes of include/uapi/linux/neighbour.h.
const (
	ndtaName         = 1
	ndtaParms        = 6
	ndtpaIndex       = 1
	ndtpaQueueLength = 16 // NDTPA_QUEUE_LENBYTES, the sysctl unres_qlen_bytes
)

// neighbourTable is a struct ndtmsg of the family.
type neighbourTable struct{ *layer2.Family }

func (neighbourTable) Len() int            { return 4 }
func (t neighbourTable) Serialize() []byte { return []byte{t.Number, 0, 0, 0} }

// queueSizes returns the queue's size in bytes for the interface of each address, by interface index.
func (f *familyRelay) queueSizes(addrs []movingAddr) (map[int]uint32, error) {
	all, err := f.allQueueSizes()
	if err != nil {
		return nil, err
	}
	out := map[int]uint32{}
	for _, e := range addrs {
		if bytes, is := all[e.Index]; is {
			out[e.Index] = bytes
		}
	}
	return out, nil
}

// saveQueues writes the original sizes into an nftables map, so that a later process can restore them.
func (f *familyRelay) saveQueues(tx *wire.Transaction, sizes map[int]uint32) {
	for index, bytes := range sizes {
		tx.AddElements(f.table(), queuesMap, wire.Element{Key: wire.Native(uint32(index)), Data: wire.Native(bytes)})
	}
}

// enlargeQueues raises each interface's queue to at least handoverQueueBytes. sizes has the original sizes by interface index,
// and is kept for restoreQueues.
func (f *familyRelay) enlargeQueues(sizes map[int]uint32) {
	f.savedSizes = sizes
	for index, bytes := range sizes {
		if err := setQueue(f.host, f.family, index, max(bytes, handoverQueueBytes)); err != nil {
			f.log.Warn("cannot enlarge the neighbour queue: a handover may drop packets", "interface", index, "error", err)
		}
	}
}

// restoreQueues restores the queue sizes that this process enlarged, or that an earlier process recorded in the table.
func (f *familyRelay) restoreQueues() error {
	originalSizes := maps.Clone(f.savedSizes)
	clear(f.savedSizes)
	if err := f.nft.Elements(f.table(), queuesMap.Name, func(e wire.Element) { recordQueue(originalSizes, e) }); err != nil {
		return fmt.Errorf("read map %s of the relay: %w", queuesMap.Name, err)
	}
	var errs []error
	for index, bytes := range originalSizes {
		errs = append(errs, setQueue(f.host, f.family, index, bytes))
	}
	return errors.Join(errs...)
}

// recordQueue decodes an element that saveQueues has written, and adds it to originalSizes.
func recordQueue(originalSizes map[int]uint32, e wire.Element) {
	if len(e.Key) == 4 && len(e.Data) == 4 {
		originalSizes[int(binary.NativeEndian.Uint32([]byte(e.Key)))] = binary.NativeEndian.Uint32([]byte(e.Data))
	}
}

// allQueueSizes returns, by interface, how many bytes of packets may wait for an unresolved neighbour.
func (f *familyRelay) allQueueSizes() (map[int]uint32, error) {
	req := nl.NewNetlinkRequest(unix.RTM_GETNEIGHTBL, unix.NLM_F_DUMP)
	req.AddData(neighbourTable{f.family})
	var messages [][]byte
	err := f.host.InNamespace(func() (err error) {
		messages, err = req.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWNEIGHTBL)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list the settings of neighbours: %w", err)
	}
	out := map[int]uint32{}
	for _, m := range messages {
		if len(m) < 4 {
			continue
		}
		top, err := attributes(m[4:])
		if err != nil || string(top[ndtaName]) != f.family.Neighbours+"\x00" {
			continue
		}
		inner, err := attributes(top[ndtaParms])
		if index, bytes := inner[ndtpaIndex], inner[ndtpaQueueLength]; err == nil && len(index) == 4 && len(bytes) == 4 {
			out[int(binary.NativeEndian.Uint32(index))] = binary.NativeEndian.Uint32(bytes)
		}
	}
	return out, nil
}

func attributes(b []byte) (map[uint16][]byte, error) {
	all, err := nl.ParseRouteAttr(b)
	out := make(map[uint16][]byte, len(all))
	for _, a := range all {
		out[a.Attr.Type&^unix.NLA_F_NESTED] = a.Value
	}
	return out, err
}

// setQueue sets the size of an interface's neighbour queue. It is no error if the interface has gone.
func setQueue(h *layer2.Host, family *layer2.Family, index int, bytes uint32) error {
	req := nl.NewNetlinkRequest(unix.RTM_SETNEIGHTBL, unix.NLM_F_ACK)
	req.AddData(neighbourTable{family})
	req.AddData(nl.NewRtAttr(ndtaName, []byte(family.Neighbours+"\x00")))
	parms := nl.NewRtAttr(ndtaParms|unix.NLA_F_NESTED, nil)
	parms.AddRtAttr(ndtpaIndex, binary.NativeEndian.AppendUint32(nil, uint32(index)))
	parms.AddRtAttr(ndtpaQueueLength, binary.NativeEndian.AppendUint32(nil, bytes))
	req.AddData(parms)
	err := h.InNamespace(func() error {
		_, err := req.Execute(unix.NETLINK_ROUTE, 0)
		return err
	})
	if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("set the neighbour queue to %d bytes on interface %d: %w", bytes, index, err)
	}
	return nil
}
