package server

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/proxy"
)

func TestAForwardResetsThePodsOfOtherNamespaces(t *testing.T) {
	partner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer partner.Close()
	to, err := proxy.ParseTarget(partner.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	var known, unseen atomic.Bool
	b := start(t, func(c *Config) {
		c.Allowed = func() (*proxy.Allowed, error) {
			allowed := &proxy.Allowed{Route: "payments", Ranges: []cluster.Destination{{CIDR: netip.PrefixFrom(to.Addr, 32)}}}
			if known.Load() {
				allowed.DeniedPods = map[netip.Addr]string{to.Addr: "lab"}
				allowed.UnknownNamespaces = map[string]bool{"lab": unseen.Load()}
			}
			return allowed, nil
		}
	}, to)
	early, err := net.Dial("tcp", b.forward)
	if err != nil {
		t.Fatal(err)
	}
	defer early.Close()
	served, err := partner.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer served.Close()
	isReset := func(c net.Conn) error {
		_ = c.SetDeadline(time.Now().Add(await.Limit))
		_, err := c.Read(make([]byte, 1))
		return err
	}
	unseen.Store(true)
	known.Store(true)
	b.Recheck()
	if log := b.log.String(); strings.Contains(log, "does not permit") {
		t.Errorf("a forward ended while the view lacked its namespace: %s", log)
	}
	unseen.Store(false)
	b.Recheck()
	if err := isReset(early); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a client from before the view had its pod: %v", err)
	}
	late, err := net.Dial("tcp", b.forward)
	if err == nil {
		defer late.Close()
		err = isReset(late)
	}
	if !errors.Is(err, syscall.ECONNRESET) || !strings.Contains(b.log.String(), "does not permit namespace lab") {
		t.Errorf("a later client: %v\n%s", err, b.log.String())
	}
	if problems := b.Problems(); len(problems) != 1 || !strings.Contains(problems[0].String(), "namespace lab") {
		t.Errorf("the problems are %v", problems)
	}
	known.Store(false)
	if problems := b.Problems(); len(problems) > 0 {
		t.Errorf("after the namespace is permitted: %v", problems)
	}
}
