package continuous

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/sallyport/sallyport/cmd/sallyport/reflector"
)

// keepFlow sends datagrams from one socket to a "sallyport reflect" server, which replies with the source that it sees. It calls
// replied for each reply, until the flow breaks or the context ends. A flow is broken if the server sees another source port, or
// if an ICMP error ends it as it would end an application's flow.
func keepFlow(ctx context.Context, to string, replied func(seen netip.Addr)) error {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", to)
	if err != nil {
		return err
	}
	defer conn.Close()
	var source netip.AddrPort
	reply := make([]byte, len(reflector.UDPRequest()))
	for ctx.Err() == nil {
		if _, err := conn.Write(reflector.UDPRequest()); err != nil {
			return err
		}
		_ = conn.SetReadDeadline(time.Now().Add(interval)) // if this fails, so does the read
		for {
			n, err := conn.Read(reply)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			} else if err != nil {
				return err
			}
			seen := reflector.ParseSource(string(reply[:n]))
			if !seen.IsValid() {
				continue
			}
			if source.IsValid() && seen != source {
				return fmt.Errorf("the server saw its source change from %s to %s", source, seen)
			}
			source = seen
			replied(seen.Addr())
		}
	}
	return nil
}
