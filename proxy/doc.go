// Package proxy decides which targets the clients of `sallyport proxy` may reach, and explains each refusal. Its
// sub-packages speak the protocols (wire), load users and certificate (secrets), and carry the tunnels (server).
package proxy
