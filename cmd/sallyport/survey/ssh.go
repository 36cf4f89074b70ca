package survey

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"time"
)

// SSH is the prefix of an --http value of the form ssh://[USER@]HOST[:PORT]. The agent and the gateway on that host are reached
// through ssh, because by default they listen only on its loopback.
const SSH = "ssh://"

// defaultAddrs are the default HTTP addresses of an agent and a gateway, in that order.
var defaultAddrs = []string{"127.0.0.1:9872", "127.0.0.1:9871"}

// endpoint says how to reach the HTTP server of an agent or gateway.
type endpoint struct {
	host string // the ssh destination; "": connect directly
	addr string // the server's address, as seen from that host
}

func (e endpoint) String() string { return strings.TrimSpace(e.host + " " + e.addr) }

// endpoints returns the endpoints that the values of --http name.
func endpoints(values []string) (all []endpoint) {
	for _, v := range values {
		if !strings.HasPrefix(v, SSH) {
			all = append(all, endpoint{addr: v})
			continue
		}
		for _, addr := range defaultAddrs {
			all = append(all, endpoint{v, addr})
		}
	}
	return all
}

// Ask gets a path from the agent or gateway that one value of --http names. For a value that begins with SSH, it asks that
// host's gateway.
func Ask(ctx context.Context, value, path string) ([]byte, error) {
	named := endpoints([]string{value})
	return named[len(named)-1].get(ctx, path)
}

func (e endpoint) get(ctx context.Context, path string) ([]byte, error) {
	if e.host == "" {
		return get(ctx, http.DefaultClient, e.addr, path)
	}
	ours, theirs := net.Pipe() // the HTTP client uses ours, and theirs is connected to ssh
	defer ours.Close()
	// BatchMode keeps ssh from prompting for a password: several run at a time.
	cmd := exec.CommandContext(ctx, "ssh", "-o", "BatchMode=yes", "-W", e.addr, e.host)
	var stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = theirs, &stderr
	cmd.WaitDelay = time.Second   // a ProxyCommand may outlive ssh and keep the pipes open
	stdin, err := cmd.StdinPipe() // with theirs as cmd.Stdin, Wait would not return when ssh exits
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", e.host, err)
	}
	go func() {
		_, _ = io.Copy(stdin, theirs) // get reports a request that did not arrive
		stdin.Close()
	}()
	exited := make(chan error, 1)
	go func() {
		exited <- cmd.Wait()
		theirs.Close()
	}()
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return ours, nil },
	}}
	body, err := get(ctx, client, e.addr, path)
	ours.Close()
	if ended := <-exited; err != nil && ended != nil && stderr.Len() > 0 {
		err = fmt.Errorf("%s: %s", e.host, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return body, err
}
