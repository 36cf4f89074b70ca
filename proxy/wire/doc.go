// Package wire speaks with the clients of a proxy: HTTP (CONNECT and http:// URLs) and SOCKS5, told apart by their first byte.
//
// A plain HTTP connection carries one request, and the proxy writes all framing itself. A client therefore cannot
// smuggle a second request past the checks.
package wire
