package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/source/manifest"
	"github.com/sallyport/sallyport/snat"
	"github.com/sallyport/sallyport/vip"
)

// gatewayVIPs holds the flags by which `sallyport check` learns the gateways' settings, so that it can compare the routes with
// them.
type gatewayVIPs struct {
	vips []string
	mask string
}

func (g *gatewayVIPs) register(f *pflag.FlagSet) {
	f.StringArrayVar(&g.vips, "vip", nil, "the gateways' --vip (repeatable); if given, routes with other VIPs are reported")
	f.StringVar(&g.mask, "mark-mask", fmt.Sprintf("%#x", tunnel.DefaultConfig().Marks.Mask), "the gateways' --mark-mask, which limits the number of VIPs")
}

// parse returns the gateways' configuration, or the error that a gateway would give for these flags.
func (g *gatewayVIPs) parse() (known manifest.Gateways, err error) {
	marks, err := parseMarks(g.mask)
	if err != nil {
		return known, err
	}
	if err := marks.Validate(); err != nil {
		return known, err
	}
	if problems := snat.MaskProblems(marks); len(problems) > 0 {
		return known, errors.New(problems[0].Object.Name + ": " + problems[0].Message)
	}
	vips, err := vip.ParseAll(g.vips)
	if err != nil {
		return known, err
	}
	for _, v := range vips {
		known.VIPs = append(known.VIPs, v.Addr)
	}
	known.Blocks = vip.Blocks(vips) // the CIDRs of further egress IPs that move with a VIP
	known.CheckVIPCount = marks.Fit // fails if there are more VIPs than fwmark values
	return known, known.CheckVIPCount(known.VIPs)
}

// parseMarks parses --mark-mask.
func parseMarks(text string) (tunnel.Marks, error) {
	mask, err := strconv.ParseUint(strings.TrimPrefix(strings.ToLower(text), "0x"), 16, 32)
	if err != nil {
		return tunnel.Marks{}, fmt.Errorf("--mark-mask %s: give a hexadecimal number of 32 bits, such as 0x1f00", text)
	}
	return tunnel.Marks{Mask: uint32(mask)}, nil
}
