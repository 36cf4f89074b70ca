// Package allowlistserver serves the addresses that partners' firewalls must allow.
//
// The allowlist has its own listener, so that it can be exposed without /status, which reveals pod names.
package allowlistserver
