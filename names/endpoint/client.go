package endpoint

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/sallyport/sallyport/names"
)

// Client follows the names of one VIP.
type Client struct {
	userAgent string
	base      string
	http      *http.Client
	tag       string
}

// The User-Agent values of the two kinds of client.
const (
	Agent   = "sallyport-agent"
	Gateway = "sallyport-gateway"
)

// NewClient returns a client for the endpoint at, whose address moves with the VIP. It connects from the node's address
// from: a holder asks itself too, and would otherwise use the VIP as its source.
func NewClient(userAgent string, from netip.Addr, at netip.AddrPort) *Client {
	dialer := net.Dialer{
		LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0)), Timeout: 2 * time.Second,
		// After a failover, a keepalive makes the new holder reset the connection, which it does not know.
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 3},
	}
	transport := &http.Transport{DialContext: dialer.DialContext, MaxIdleConnsPerHost: 4, ResponseHeaderTimeout: pollTimeout + 5*time.Second}
	return &Client{userAgent: userAgent, base: "http://" + at.String() + path, http: &http.Client{Transport: transport}}
}

// Close closes the idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Next waits for a book that differs from the last one. It returns nil if none came within the server's poll timeout.
func (c *Client) Next(ctx context.Context) (*names.Book, error) {
	response, err := c.get(ctx, c.base, c.tag)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusNotModified:
		return nil, nil
	case http.StatusOK:
	default:
		return nil, refusal(response)
	}
	var told list
	if err := json.NewDecoder(io.LimitReader(response.Body, mostBytes)).Decode(&told); err != nil {
		return nil, fmt.Errorf("read the names: %w", err)
	}
	told.Sanitize()
	told.Shift(time.Since(told.Now))
	c.tag = response.Header.Get("ETag")
	return &told.Book, nil
}

// Ask makes the holder resolve a name under a wildcard.
func (c *Client) Ask(ctx context.Context, name string) error {
	response, err := c.get(ctx, c.base+"?name="+url.QueryEscape(name), "")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		return refusal(response)
	}
	return nil
}

func (c *Client) get(ctx context.Context, address, tag string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", c.userAgent)
	if tag != "" {
		request.Header.Set("If-None-Match", tag)
	}
	return c.http.Do(request)
}

func refusal(r *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(r.Body, 1<<10))
	return errors.New(strings.TrimSpace(string(text)))
}
