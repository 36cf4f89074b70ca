package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
)

func dashboardCommand() *cobra.Command {
	var access clusterAccess
	var addr, gateway string
	var port uint16
	var open bool
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Forward a local port to a gateway's status page, and print its URL",
		Long: `Forwards a loopback port through the API server to the status page of one gateway, until
Ctrl-C. If that gateway stops, another one serves the page. Needs RBAC permissions to list
Sallyport's pods and to get and create pods/portforward.

On a gateway's host, it only checks that the page is served at --http, and prints its URL.

The page shows the state as one gateway sees it. --gateway chooses the gateway.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("http") && !access.selectsCluster(cmd.Flags()) {
				for _, flag := range []string{"gateway", "port"} {
					if cmd.Flags().Changed(flag) {
						return fmt.Errorf("--%s: not with --http alone, which uses this host's page: leave one of the two out", flag)
					}
				}
				url, err := localPage(cmd.Context(), addr)
				if err != nil {
					return err
				}
				showURL(cmd, url, open)
				return nil
			}
			// Without any flag, a gateway on this host comes before the cluster of a kubeconfig.
			var noLocalPage error
			namesGateway := gateway != "" || port != 0
			if !isKubectlPlugin() && !access.selectsCluster(cmd.Flags()) && !namesGateway {
				var url string
				if url, noLocalPage = localPage(cmd.Context(), addr); noLocalPage == nil {
					showURL(cmd, url, open)
					return nil
				}
			}
			client, forwarder, err := access.connect("dashboard")
			if err != nil {
				return errors.Join(noLocalPage, err)
			}
			d := &survey.Dashboard{Config: access.survey, Cluster: client, Dialer: forwarder, Forwarder: forwarder, Gateway: gateway, OnPick: func(m survey.Member) {
				safePrintf(cmd.ErrOrStderr(), "gateway %s/%s on %s\n", m.Namespace, m.Pod, m.Node)
			}}
			if _, err := d.Pick(cmd.Context()); err != nil {
				return err
			}
			listener, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(int(port))))
			if err != nil {
				return fmt.Errorf("--port %d: %w: give another one, or 0 for any that is free", port, err)
			}
			showURL(cmd, "http://"+listener.Addr().String()+"/", open)
			return d.Serve(cmd.Context(), listener)
		},
	}
	f := cmd.Flags()
	access.register(f)
	f.StringVar(&gateway, "gateway", "", "pod or node of the gateway; default: the holder of the most VIPs in use")
	f.Uint16Var(&port, "port", 0, "local port to listen on; 0: any free port")
	f.StringVar(&addr, "http", "127.0.0.1:9871", "address of a gateway on this host, for use without Kubernetes")
	f.BoolVar(&open, "open", false, "open the page in the default browser")
	return cmd
}

// localPage checks that addr serves the status page, and returns the page's URL.
func localPage(ctx context.Context, addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || port == "" {
		return "", fmt.Errorf("--http %s: give ADDRESS:PORT, such as 127.0.0.1:9871", addr)
	}
	if host == "" || net.ParseIP(host).IsUnspecified() { // as in the gateway's own --http
		host = "127.0.0.1"
	}
	url := "http://" + net.JoinHostPort(host, port) + "/"
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", fmt.Errorf("--http %s: %w", addr, err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", fmt.Errorf("look for the page at --http %s: %w (is a gateway running there?)", addr, err)
	}
	defer resp.Body.Close()
	switch text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20)); {
	case err != nil:
		return "", fmt.Errorf("read the page at %s: %w", addr, err)
	case resp.StatusCode == http.StatusForbidden:
		return "", fmt.Errorf("%s: %s", addr, strings.TrimSpace(string(text)))
	case resp.StatusCode != http.StatusOK || !strings.Contains(string(text), "<title>Sallyport</title>"):
		return "", fmt.Errorf("%s has no status page: %s (an agent has none; a gateway's is at 127.0.0.1:9871)", addr, resp.Status)
	}
	return url, nil
}

// showURL prints the URL and, if open is set, tries to open it in a browser.
func showURL(cmd *cobra.Command, url string, open bool) {
	fmt.Fprintln(cmd.OutOrStdout(), url)
	if !open {
		return
	}
	opener := []string{"xdg-open"}
	switch runtime.GOOS {
	case "darwin":
		opener = []string{"open"}
	case "windows":
		opener = []string{"rundll32", "url.dll,FileProtocolHandler"}
	}
	ended := make(chan error, 1)
	go func() { ended <- exec.Command(opener[0], append(opener[1:], url)...).Run() }()
	select {
	case err := <-ended:
		if err != nil {
			safePrintf(cmd.ErrOrStderr(), "--open: %v: open the URL by hand\n", err)
		}
	case <-time.After(3 * time.Second): // xdg-open may run for as long as the browser
	}
}
