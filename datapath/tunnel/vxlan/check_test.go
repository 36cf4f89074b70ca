package vxlan

import (
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Timers call Check and StrictnessOf. With IPVS, a host has an address for each Service.
func TestChecksReadNoAddressesOfOtherInterfaces(t *testing.T) {
	host(t)
	shell(t, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv4.conf.eth0.rp_filter=2")
	cfg := tunnel.DefaultConfig()
	a := applier(t, cfg)
	apply(t, a, up(t, cfg))
	apply(t, a, upIPv6(t, cfg))
	reads := func() int {
		before := a.conn.reads
		if problems, strict := a.Check(), a.StrictnessOf("eth0"); len(problems) > 0 || strict != NotStrict {
			t.Errorf("a healthy host has the problems %v, and the strictness %v", problems, strict)
		}
		return a.conn.reads - before
	}
	without := reads()
	shell(t, "ip link add kube-ipvs0 type bridge; ip addr add 10.96.0.1/32 dev kube-ipvs0; ip addr add fd00:96::1/128 dev kube-ipvs0")
	if with := reads(); with != without {
		t.Errorf("the checks read %d objects beside the Services' addresses, and %d without them", with, without)
	}

	shell(t, "ip link add eth1 up type bridge; ip addr add 192.0.2.1/24 dev eth1; ip addr del 192.0.2.1/24 dev eth0; sysctl -qw net.ipv4.conf.eth1.forwarding=0")
	if problems := a.Check(); len(problems) != 1 || problems[0].Object.Name != "net.ipv4.conf.eth1.forwarding" {
		t.Errorf("after the tunnel end has moved to eth1, the problems are %v", problems)
	}
}
