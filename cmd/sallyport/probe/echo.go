package probe

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/host/trace"
)

const (
	maxPageBytes = 1 << 20 // bytes
	// maxListedAddrs keeps the result within the 4,096 bytes of a container's termination message.
	maxListedAddrs = 64
)

// queryEchoService fetches the page of a "what is my IP" service (--echo-url), and records in p the source address that the
// page shows. If the page has several candidates, they all go into p.PossibleSources.
func queryEchoService(ctx context.Context, url string, p *trace.Probe) error {
	var localAddr netip.Addr
	// After a redirect, the page describes the last connection, so each connection overwrites these addresses.
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		localAddr, p.Address = addrPort(got.Conn.LocalAddr()).Addr(), addrPort(got.Conn.RemoteAddr())
	}})
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return fmt.Errorf("--echo-url %s: %w", url, err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	p.Connected = true
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the server answered with HTTP status %d", resp.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxPageBytes))
	if err != nil {
		return err
	}
	// Pages also repeat the Host header, and list the server's own addresses. So drop the server's address and all that are not
	// global unicast, but always keep this host's own.
	cannotBeSource := func(a netip.Addr) bool { return a != localAddr && (a == p.Address.Addr() || !a.IsGlobalUnicast()) }
	sources := slices.DeleteFunc(addressesIn(string(body)), cannotBeSource)
	if len(sources) == 1 {
		p.SeenSource = sources[0]
	} else {
		p.PossibleSources = sources
	}
	return nil
}

var words = regexp.MustCompile(`[\w.:]+`)

// addressesIn returns the distinct addresses that are whole words of a text. A word may have a label before the address and a
// port after it, as in "ip:192.0.2.10:4321".
func addressesIn(text string) (all []netip.Addr) {
	for _, word := range words.FindAllString(text, -1) {
		word = strings.TrimRight(word, ".")
		_, unlabelled, _ := strings.Cut(word, ":")
		addr := parseAddrWord(word)
		if !addr.IsValid() {
			addr = parseAddrWord(unlabelled)
		}
		if addr.IsValid() && !slices.Contains(all, addr) && len(all) < maxListedAddrs {
			all = append(all, addr)
		}
	}
	return all
}

func parseAddrWord(word string) netip.Addr {
	if at, err := netip.ParseAddrPort(strings.TrimPrefix(word, "::ffff:")); err == nil {
		return at.Addr()
	}
	addr, _ := netip.ParseAddr(word)
	return addr.Unmap()
}
