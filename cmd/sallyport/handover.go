package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/host"
)

func handoverCommand() *cobra.Command {
	var vip, to, addr string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "handover",
		Short: "Move a VIP to another gateway without losing packets or connections",
		Long: `Run it on the VIP's holder, which "sallyport status" shows. It waits until another gateway
has all conntrack entries, and hands the VIP over. It prints the new holder and how long
packets were queued. If the VIP does not move, it prints the cause and exits with status 1.

A gateway accepts this request only from its own host. In Kubernetes:
  kubectl exec -n sallyport sallyport-gateway-0 -- sallyport handover --vip 192.0.2.10`,
		Example: `  sallyport handover --vip 192.0.2.10 --to n2`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			a, err := netip.ParseAddr(vip)
			if err != nil {
				return fmt.Errorf("--vip %q: give the address to hand over, such as 192.0.2.10", vip)
			}
			ctx, cancel := context.WithTimeoutCause(cmd.Context(), timeout, fmt.Errorf("no response within --timeout %v", timeout))
			defer cancel()
			done, err := askHandover(ctx, addr, a, to)
			if err != nil {
				return err
			}
			say(cmd.OutOrStdout(), "%s: from %s to %s, packets waited %.1f ms\n", done.VIP, done.From, done.To, done.Milliseconds)
			if done.Uneven {
				say(cmd.OutOrStdout(), "%s now holds more than its share, so spreading will move a VIP away from it. To keep VIPs in place, run the gateways with --spread=false.\n", done.To)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&vip, "vip", "", "VIP to hand over")
	cmd.Flags().StringVar(&to, "to", "", "name of the new holder, or of its node; default: any eligible gateway")
	cmd.Flags().StringVar(&addr, "http", "127.0.0.1:9871", "HTTP address of the current holder")
	cmd.Flags().DurationVar(&timeout, "timeout", 2*time.Minute, "how long to wait for the holder's response")
	return cmd
}

func askHandover(ctx context.Context, addr string, vip netip.Addr, to string) (done host.Handover, err error) {
	where := "http://" + addr + "/handover?" + url.Values{"vip": {vip.String()}, "to": {to}}.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, where, nil)
	if err != nil {
		return done, fmt.Errorf("--http %s: %w", addr, err)
	}
	req.Header.Set(host.HandoverHeader, "1")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return done, fmt.Errorf("ask %s to hand %s over: %w (is the gateway running there?)", addr, vip, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	switch {
	case err != nil:
		return done, fmt.Errorf("read the answer of %s: %w", addr, err)
	case resp.StatusCode == http.StatusNotFound:
		return done, fmt.Errorf("%s does not support handover: it is an agent, or a gateway of an earlier version", addr)
	case resp.StatusCode != http.StatusOK:
		return done, errors.New(strings.TrimSpace(string(body)))
	}
	if err := json.NewDecoder(bytes.NewReader(body)).Decode(&done); err != nil {
		return done, fmt.Errorf("%s did not return a Sallyport response: %.80q", addr, body)
	}
	return done, nil
}
