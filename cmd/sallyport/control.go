package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/server"
)

// controlFlags holds the flags of the commands that change a gateway's state: "sallyport handover" and "sallyport alone". A
// gateway accepts such a request only from its own host, so in a cluster it travels through a port forward.
type controlFlags struct {
	addr    string
	timeout time.Duration
	cluster clusterAccess
}

// controlClusterHelp is the last paragraph of those commands' help.
const controlClusterHelp = `With --kubeconfig, --context or --namespace, and as a kubectl plugin, it finds the gateway
through the API server. That needs RBAC permissions to list pods and to get and create
pods/portforward.`

// register adds the flags. whom describes the gateway that gets the request, for the help.
func (o *controlFlags) register(f *pflag.FlagSet, whom string) {
	f.StringVar(&o.addr, "http", "127.0.0.1:9871", "HTTP address of the "+whom)
	f.DurationVar(&o.timeout, "timeout", 2*time.Minute, "how long to wait for the gateway's response")
	var access pflag.FlagSet
	o.cluster.register(&access)
	f.AddFlagSet(&access) // skips the --timeout of access, because f has that flag already
}

// inCluster reports whether the gateway is to be found through the API server. It ignores the cluster flags' environment
// variables, because on a gateway's host they may be meant for the gateway.
func (o *controlFlags) inCluster(f *pflag.FlagSet) bool {
	given := func(name string) bool { return onCommandLine(f, name) }
	return namesCluster(f, given) || (isKubectlPlugin() && !f.Changed("http"))
}

// send POSTs the query to the path that has the command's name, and decodes the response into result. In a cluster, choose
// picks the gateway.
func (o *controlFlags) send(cmd *cobra.Command, choose func(survey.Gateways) (survey.Member, error), query url.Values, result any) error {
	ctx, cancel := context.WithTimeoutCause(cmd.Context(), o.timeout, fmt.Errorf("no response within --timeout %v", o.timeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+o.addr+"/"+cmd.Name()+"?"+query.Encode(), nil)
	if err != nil {
		return fmt.Errorf("--http %s: %w", o.addr, err)
	}
	// The gateway requires this header in every POST, because a web page cannot make a browser send it.
	req.Header.Set(server.HandoverHeader, "1")
	if !o.inCluster(cmd.Flags()) {
		return doJSONRequest(o.addr, http.DefaultClient.Do, req, result)
	}
	client, forwarder, err := o.cluster.connect(cmd.Name())
	if err != nil {
		return err
	}
	gateways, err := survey.AskGateways(ctx, o.cluster.survey, client, forwarder)
	if err != nil {
		return err
	}
	gateway, err := choose(gateways)
	if err != nil {
		return err
	}
	conn, err := gateway.Dial(ctx, forwarder)
	if err != nil {
		return err
	}
	defer conn.Close()
	req.Host = "localhost"
	return doJSONRequest(gateway.Pod, func(req *http.Request) (*http.Response, error) {
		if err := req.Write(conn); err != nil {
			return nil, err
		}
		return http.ReadResponse(bufio.NewReader(conn), req)
	}, req, result)
}

// doJSONRequest sends the request with do, and decodes the JSON response into result. gateway names the receiver in errors.
func doJSONRequest(gateway string, do func(*http.Request) (*http.Response, error), req *http.Request, result any) error {
	command := strings.TrimPrefix(req.URL.Path, "/")
	resp, err := do(req)
	if err != nil {
		if cause := context.Cause(req.Context()); cause != nil {
			err = cause
		}
		return fmt.Errorf("send %s to %s: %w (is the gateway running there?)", command, gateway, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	switch {
	case err != nil:
		return fmt.Errorf("read the answer of %s: %w", gateway, err)
	case resp.StatusCode == http.StatusNotFound:
		return fmt.Errorf("%s does not support %s: it is not a gateway", gateway, command)
	case resp.StatusCode != http.StatusOK:
		return errors.New(strings.TrimSpace(string(body)))
	case json.Unmarshal(body, result) != nil:
		return fmt.Errorf("%s did not return a Sallyport response: %.80q", gateway, body)
	}
	return nil
}
