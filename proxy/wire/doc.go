// Package wire implements the protocols of a proxy's clients: HTTP (CONNECT and http:// URLs) and SOCKS5. The first
// byte tells them apart.
//
// A plain HTTP connection carries one request, and the proxy writes all framing itself. A client therefore cannot
// smuggle a second request past the checks.
package wire
