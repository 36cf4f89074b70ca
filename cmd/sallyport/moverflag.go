//go:build linux

package main

import (
	"errors"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/gateway/cloud/mover"
	"github.com/sallyport/sallyport/vip"
)

// moverOf parses --mover, the command that makes a cloud deliver a VIP to this host. A vote-only gateway never runs that
// command, so it need not be installed there.
func moverOf(flag string, vips []vip.VIP, voteOnly bool) ([]string, error) {
	command := strings.Fields(flag)
	switch {
	case len(command) == 0 || voteOnly:
		return command, nil
	case len(vips) > 0 && !slices.ContainsFunc(vips, func(v vip.VIP) bool { return v.Cloud }):
		return nil, errors.New("--mover has no VIP to move: add ,cloud to a --vip, as in 198.51.100.10,cloud")
	}
	return command, mover.CheckCommand(command)
}
