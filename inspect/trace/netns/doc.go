// Package netns runs a program in another network namespace of this host.
package netns
