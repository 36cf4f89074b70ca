package holderapi

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"time"
)

// This file has the helpers for those HTTP calls from an agent to a VIP's holder whose request and response are JSON. Both ends
// ignore unknown fields, so a later release can add fields.

// maxBodyBytes limits the request of a call.
const maxBodyBytes = 32 << 10

// Nodes is the gateway's implementation of the agents' calls. from is the caller's address. Each method rejects an address
// that does not belong to a node.
type Nodes interface {
	// Greeted handles an agent's periodic Hello, which lists the VIPs that the agent has rules for.
	Greeted(from netip.Addr, hello Hello) (Welcome, error)
	// Connections returns the open connections of the node's pods through the VIPs that are held here.
	Connections(from netip.Addr) ([]Connection, error)
	// Lacking returns those of the listed connections that have no conntrack entry on this gateway.
	Lacking(from netip.Addr, open []Connection) ([]Connection, error)
	// Ended returns the node's connections through the VIP that this gateway has ended, and that the node must reset.
	Ended(from, vip netip.Addr) ([]Connection, error)
	// Forget deletes the conntrack entries of the listed connections of the node's pods.
	Forget(from netip.Addr, lost []Connection) error
	// SendTicket sends the node a ping that carries the ticket, a secret by which the node then proves that it is not one of its
	// masqueraded pods (see ticket.go). inside is the ping's source: the address to which nodes tunnel the VIP's traffic.
	SendTicket(inside, node netip.Addr, ticket []byte) error
}

// call sends payload, unless it is nil, and decodes the response into result.
func (c *Client) call(ctx context.Context, method, path string, payload, result any) error {
	var body bytes.Buffer
	if payload != nil {
		if err := json.NewEncoder(&body).Encode(payload); err != nil {
			return err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, c.base+path, &body)
	if err != nil {
		return err
	}
	request.Header.Set("User-Agent", c.userAgent)
	if c.Ticket != nil {
		request.Header.Set(ticketHeader, hex.EncodeToString(c.Ticket()))
	}
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return responseError(response)
	}
	return json.NewDecoder(io.LimitReader(response.Body, maxResponseBytes)).Decode(result)
}

// readBody decodes the JSON request, and reports whether that worked. If not, it has sent an error response.
func readBody(w http.ResponseWriter, r *http.Request, into any) bool {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(readTimeout))
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBodyBytes)).Decode(into)
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		http.Error(w, fmt.Sprintf("the request has more than %d bytes", maxBodyBytes), http.StatusRequestEntityTooLarge)
	case err != nil:
		http.Error(w, "read the request: "+err.Error(), http.StatusBadRequest)
	}
	return err == nil
}

// writeResult responds with result as JSON, or with status 409 if err is not nil.
func writeResult(w http.ResponseWriter, result any, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(readTimeout))
	_ = json.NewEncoder(w).Encode(result) // fails only if the client went away
}
