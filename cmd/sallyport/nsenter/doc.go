// Package nsenter runs a program in another network namespace of this host.
package nsenter
