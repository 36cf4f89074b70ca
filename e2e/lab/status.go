package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/host/status"
)

// Get fetches a path ("/status", "/metrics") of a program on node j.
func (l *Lab) Get(ctx context.Context, role Role, j int, path string) (code int, body []byte, err error) {
	addr := GatewayHTTP
	if role == Agent {
		addr = AgentHTTP
	}
	return l.Fetch(ctx, NodeName(j), "http://"+addr+path)
}

// Fetch makes one HTTP request from a host of the lab.
func (l *Lab) Fetch(ctx context.Context, from, url string) (code int, body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil, fmt.Errorf("get %s: %w", url, err)
	}
	return l.Ask(from, req)
}

// Ask makes any HTTP request from a host of the lab.
func (l *Lab) Ask(from string, req *http.Request) (code int, body []byte, err error) {
	m, err := l.machine(from)
	if err != nil {
		return 0, nil, err
	}
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (c net.Conn, err error) {
			err = m.Do(func() error {
				c, err = (&net.Dialer{}).DialContext(ctx, network, addr)
				return err
			})
			return c, err
		},
	}
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return 0, nil, fmt.Errorf("from %s: %w", from, err)
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}

// Status is what a program on node j says of itself, as JSON gives it.
func (l *Lab) Status(role Role, j int) (s map[string]any, _ error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	err := l.readStatus(ctx, role, j, &s)
	return s, err
}

// TypedStatus is like Status, but decodes into the product's type, and waits until the context ends.
func (l *Lab) TypedStatus(ctx context.Context, role Role, j int) (s status.Status, _ error) {
	err := l.readStatus(ctx, role, j, &s)
	return s, err
}

func (l *Lab) readStatus(ctx context.Context, role Role, j int, into any) error {
	code, body, err := l.Get(ctx, role, j, "/status")
	if err != nil {
		return err
	}
	if code != http.StatusOK {
		return fmt.Errorf("status of %s: %d %s", programKey{role, j}, code, bytes.TrimSpace(body))
	}
	if err := json.Unmarshal(body, into); err != nil {
		return fmt.Errorf("status of %s: %w", programKey{role, j}, err)
	}
	return nil
}

// Ready asks a program on node j whether it does its work.
func (l *Lab) Ready(ctx context.Context, role Role, j int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	code, body, err := l.Get(ctx, role, j, "/readyz")
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("%s is not ready: %s", programKey{role, j}, bytes.TrimSpace(body))
	}
	return err
}

// SeenAs connects from a pod to the TCPPort of an address and gives what the
// partner saw it as. A timeout of 0 is none.
func (l *Lab) SeenAs(pod string, to netip.Addr, timeout time.Duration) (netip.Addr, error) {
	c, err := l.Dial(pod, netip.AddrPortFrom(to, TCPPort), timeout)
	if err != nil {
		return netip.Addr{}, err
	}
	defer c.Close()
	if timeout > 0 {
		_ = c.SetDeadline(time.Now().Add(timeout))
	}
	buf := make([]byte, 64)
	n, err := c.Read(buf)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("from %s to %s: %w", pod, to, err)
	}
	ap, err := netip.ParseAddrPort(strings.TrimSpace(string(buf[:n])))
	l.sighter(pod, to)(ap.Addr())
	return ap.Addr(), err
}

// Holders are the nodes whose kernel has the VIP's address: what is configured,
// which the fence may silence, and not what anybody says of himself.
func (l *Lab) Holders(vip netip.Addr) ([]int, error) {
	var holders []int
	for j := 1; j <= l.Options.Nodes; j++ {
		m, err := l.machine(NodeName(j))
		if err != nil {
			return nil, err
		}
		addrs, err := m.nl.AddrList(nil, netlink.FAMILY_ALL)
		if err != nil {
			return nil, fmt.Errorf("list addresses of %s: %w", m.Name, err)
		}
		for _, a := range addrs {
			if got, ok := netip.AddrFromSlice(a.IP); ok && got.Unmap() == vip {
				holders = append(holders, j)
				break
			}
		}
	}
	return holders, nil
}
