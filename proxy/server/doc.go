// Package server accepts and checks the clients of `sallyport proxy`, a forward proxy, and copies the data of their tunnels. A
// tunnel here is one client's TCP connection through the proxy to a target, and has nothing to do with VXLAN.
//
// A cut connection must not look like a complete one. The sockets therefore have SO_LINGER set to 0 until both sides
// have finished, so that any other end is a reset, even if the process is killed. Before the proxy passes on a reset,
// it waits until the receiver has acknowledged all earlier bytes.
package server
