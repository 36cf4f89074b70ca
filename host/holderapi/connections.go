package holderapi

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
)

// These calls let an agent compare its node's conntrack entries with those on a VIP's holder, and delete the holder's entries
// of connections that the node has lost. The file has both the client's and the server's side.

const (
	connectionsPath = "/agent/connections"
	lackingPath     = connectionsPath + "/lacking"
	endedPath       = connectionsPath + "/ended"
	// connectionsPerRequest is the number of connections per request. That many IPv6 connections fit into maxBodyBytes.
	connectionsPerRequest = 200
)

// Connection is a TCP connection, or a flow of another protocol, that a pod has opened. It has the addresses that its packets
// have inside the tunnel, before SNAT.
type Connection struct {
	Pod     netip.AddrPort `json:"pod"`
	Partner netip.AddrPort `json:"partner"`
	// Protocol is zero for TCP. With ICMP, the pod's port is the identifier, and the partner's has the type and the code.
	Protocol uint8 `json:"protocol,omitempty"`
}

type connectionList struct {
	Connections []Connection `json:"connections"`
}

// Connections returns the open TCP connections that the holder has for this node's pods.
func (c *Client) Connections(ctx context.Context) ([]Connection, error) {
	var list connectionList
	err := c.call(ctx, http.MethodGet, connectionsPath, nil, &list)
	return list.Connections, err
}

// Forget makes the holder delete its conntrack entries for connections that this node no longer has.
func (c *Client) Forget(ctx context.Context, lost []Connection) error {
	for some := range slices.Chunk(lost, connectionsPerRequest) {
		if err := c.call(ctx, http.MethodDelete, connectionsPath, connectionList{Connections: some}, &struct{}{}); err != nil {
			return err
		}
	}
	return nil
}

// Lacking returns those of the connections for which the holder has no conntrack entry.
func (c *Client) Lacking(ctx context.Context, open []Connection) (lacking []Connection, err error) {
	for some := range slices.Chunk(open, connectionsPerRequest) {
		var list connectionList
		if err := c.call(ctx, http.MethodPost, lackingPath, connectionList{Connections: some}, &list); err != nil {
			return nil, err
		}
		lacking = append(lacking, list.Connections...)
	}
	return lacking, nil
}

// Ended returns this node's TCP connections that the holder has ended, and that the node must reset.
func (c *Client) Ended(ctx context.Context) ([]Connection, error) {
	var list connectionList
	err := c.call(ctx, http.MethodGet, endedPath, nil, &list)
	return list.Connections, err
}

func (s *Server) findLacking(w http.ResponseWriter, r *http.Request, from netip.Addr) {
	var open connectionList
	if !readBody(w, r, &open) {
		return
	}
	lacking, err := s.Nodes.Lacking(from, open.Connections)
	writeResult(w, connectionList{Connections: lacking}, err)
}

func (s *Server) listEnded(w http.ResponseWriter, from, vip netip.Addr) {
	ended, err := s.Nodes.Ended(from, vip)
	writeResult(w, connectionList{Connections: ended}, err)
}

func (s *Server) listConnections(w http.ResponseWriter, _ *http.Request, from netip.Addr) {
	open, err := s.Nodes.Connections(from)
	writeResult(w, connectionList{Connections: open}, err)
}

func (s *Server) forgetConnections(w http.ResponseWriter, r *http.Request, from netip.Addr) {
	var lost connectionList
	if readBody(w, r, &lost) {
		writeResult(w, struct{}{}, s.Nodes.Forget(from, lost.Connections))
	}
}
