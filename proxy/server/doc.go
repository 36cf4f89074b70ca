// Package server accepts and checks the clients of a proxy, and copies the data of their tunnels.
//
// A cut connection must not look like a complete one. The sockets therefore have SO_LINGER set to 0 until both sides
// have finished, so that any other end is a reset, even if the process is killed. Before the proxy passes on a reset,
// it waits until the receiver has acknowledged all earlier bytes.
package server
