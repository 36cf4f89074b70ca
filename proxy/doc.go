// Package proxy decides which targets the clients of `sallyport proxy`, a forward proxy, may reach, and explains each refusal.
// Its sub-packages speak the protocols (wire), load users and certificate (secrets), and relay the clients' connections
// (server).
package proxy
