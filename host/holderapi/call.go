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

// A call is a request and an answer in JSON. Both ends ignore unknown fields, so a later release can add facts.

// maxBodyBytes limits the request of a call.
const maxBodyBytes = 32 << 10

// Nodes answers the agents' calls. from is the caller's address, and each method rejects one that is no node's.
type Nodes interface {
	Greeted(from netip.Addr, hello Hello) (Welcome, error)
	// Connections returns the open connections of the node's pods through the VIPs that are held here.
	Connections(from netip.Addr) ([]Connection, error)
	// Lacking returns those of the connections of the node's pods that have no entry here.
	Lacking(from netip.Addr, open []Connection) ([]Connection, error)
	// Forget deletes connections of the node's pods.
	Forget(from netip.Addr, lost []Connection) error
	// SendTicket pings the node from a VIP's tunnel end.
	SendTicket(inside, node netip.Addr, ticket []byte) error
}

func (c *Client) call(ctx context.Context, method, path string, question, result any) error {
	var body bytes.Buffer
	if question != nil {
		if err := json.NewEncoder(&body).Encode(question); err != nil {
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
		return refusal(response)
	}
	return json.NewDecoder(io.LimitReader(response.Body, mostBytes)).Decode(result)
}

// readBody reports whether it has decoded the request. If not, it has answered with the reason.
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

func answer(w http.ResponseWriter, result any, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(readTimeout))
	_ = json.NewEncoder(w).Encode(result) // fails only if the client went away
}
