package bpf

import (
	"encoding/binary"
	"os"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// From linux/unix_diag.h.
const (
	showName, showUID           = 0x01, 0x40
	nameAttribute, uidAttribute = 0, 7
	sizeofUnixDiagRequest       = 24
	sizeofUnixDiagMessage       = 16
)

// isBoundByRoot reports whether root, or this process's user, has bound the abstract socket, whose name starts with "@".
// It is false if the kernel does not tell.
func isBoundByRoot(socket string) bool {
	query := make([]byte, sizeofUnixDiagRequest)
	query[0] = unix.AF_UNIX
	binary.NativeEndian.PutUint32(query[4:], ^uint32(0)) // in any state
	binary.NativeEndian.PutUint32(query[12:], showName|showUID)
	request := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
	request.AddRawData(query)
	messages, _ := request.Execute(unix.NETLINK_SOCK_DIAG, nl.SOCK_DIAG_BY_FAMILY)
	for _, message := range messages {
		attributes, err := nl.ParseRouteAttrAsMap(message[sizeofUnixDiagMessage:])
		if err != nil || string(attributes[nameAttribute].Value) != "\x00"+socket[1:] {
			continue
		}
		if owner, told := attributes[uidAttribute]; told {
			if uid := int(binary.NativeEndian.Uint32(owner.Value)); uid == 0 || uid == os.Geteuid() {
				return true
			}
		}
	}
	return false
}
