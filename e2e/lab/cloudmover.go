package lab

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// moverPort is the port of CloudAPI that the lab's mover calls.
const moverPort = 7900

// moverScript is the lab's --mover. It sends its verb and environment as one line, and gets back its exit status and
// output. A script needs no build step in the tests.
const moverScript = `#!/bin/bash
exec 3<>/dev/tcp/%s/%d || exit 1
echo "$1 $VIP $VIP_SOURCE $VIP_INTERFACE $VIP_NODE" >&3
read -r status output <&3 || exit 1
echo "$output"
exit "$status"
`

// The exit statuses of a mover.
const (
	moverDone      = 0
	moverFailed    = 1
	moverElsewhere = 3
)

// moverPath is where the lab's mover is.
func (l *Lab) moverPath() string { return filepath.Join(l.Options.Dir, "mover") }

func (c *Cloud) serveMover() error {
	// A child that another goroutine forks while the file is open for writing would make its execution fail with ETXTBSY.
	script := fmt.Sprintf(moverScript, CloudAPI, moverPort)
	syscall.ForkLock.RLock()
	err := os.WriteFile(c.lab.moverPath(), []byte(script), 0o755)
	syscall.ForkLock.RUnlock()
	if err != nil {
		return fmt.Errorf("write the lab's mover: %w", err)
	}
	ln, err := c.listen(moverPort)
	if err != nil {
		return err
	}
	c.work.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			c.work.Go(func() {
				defer conn.Close()
				defer context.AfterFunc(c.ctx, func() { _ = conn.Close() })()
				status, output := c.answer(conn)
				fmt.Fprintln(conn, status, output)
			})
		}
	})
	return nil
}

// answer reads one call, checks it against the mover's contract, and carries it out.
func (c *Cloud) answer(conn net.Conn) (status int, output string) {
	var verb, vipText, source, ifname, node string
	if _, err := fmt.Fscanln(conn, &verb, &vipText, &source, &ifname, &node); err != nil {
		return moverFailed, "the verb, VIP, VIP_SOURCE, VIP_INTERFACE or VIP_NODE is missing"
	}
	vip, _ := netip.ParseAddr(vipText)
	j := c.NodeOf(conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap())
	switch {
	case verb != "check" && verb != "move":
		return moverFailed, "there is no verb " + verb
	case !slices.Contains(c.lab.Options.VIPs, vip):
		return moverFailed, "the cloud has no address " + vipText
	case node != NodeName(j) || source != c.lab.SourceOf(vip, j).String():
		return moverFailed, fmt.Sprintf("%s calls with VIP_NODE=%s and VIP_SOURCE=%s", NodeName(j), node, source)
	}
	return c.call(CloudCall{At: time.Now(), Verb: verb, VIP: vip, Node: j})
}

func (c *Cloud) call(call CloudCall) (status int, output string) {
	c.mu.Lock()
	c.calls = append(c.calls, call)
	latency, fails := c.latency, slices.Contains(c.failing, call.Node)
	var held *HeldMove
	if call.Verb == "move" && !fails {
		held, c.held = c.held, nil
	}
	c.mu.Unlock()
	if held != nil {
		close(held.arrived)
		defer close(held.landed)
		select {
		case <-held.land:
		case <-c.ctx.Done():
		}
	}
	if !c.sleep(latency) || fails {
		return moverFailed, "the cloud's API rejects the call"
	}
	if call.Verb == "move" {
		c.Assign(call.VIP, call.Node)
		return moverDone, "accepted"
	}
	if at := c.Assigned(call.VIP); at != call.Node {
		return moverElsewhere, "assigned to " + NodeName(at)
	}
	return moverDone, "assigned here"
}
