package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/lab/cilium"
)

func TestTheFastPathBesideCilium(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(1, lab.CiliumModes)) {
		t.Run(string(mode), func(t *testing.T) {
			c := newBesideCilium(t, mode)
			c.takesTheFastPath()
			c.noLeak()
		})
	}
}

// takesTheFastPath checks that a busy flow bypasses netfilter but not the pod's policy, and that an unknown program at the NIC
// is not taken for Cilium's.
func (c *besideCilium) takesTheFastPath() {
	pod := selected(2)
	c.startChatter(c.speaker(pod))
	c.await(func() error { // the gateway may have started before its node's agent
		if c.touchView(); !c.status(lab.Gateway, 1).FastPath.On {
			return fmt.Errorf("the gateway's fast path: %+v", c.status(lab.Gateway, 1).FastPath)
		}
		return nil
	})
	c.passesBeside(1)
	if !c.Options.Cilium.HostRouting() { // Cilium hands each packet of the pod to netfilter
		c.await(func() error {
			if f := c.beside(2); f.PacketsIn < enough || f.Flows == 0 {
				return fmt.Errorf("the replies pass netfilter: %+v", f)
			}
			return nil
		})
		return
	}
	c.goesBeside(2)
	c.ciliumPolicy(2, pod, partner, cilium.DenyEgress)
	c.silent(pod)
	before := c.beside(2).PacketsOut
	if c.silent(pod); c.beside(2).PacketsOut != before {
		c.t.Errorf("the fast path sends the packets that the pod's policy denies: %+v, before %d", c.beside(2), before)
	}
	c.ciliumPolicy(2, pod, partner, 0)
	c.goesBeside(2)

	const next = -1 // TCX_NEXT
	unknown, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, next), asm.Return()}})
	c.must(err)
	defer unknown.Close()
	var attached link.Link
	c.in("n2", func() error {
		nic, err := netlink.LinkByName("eth0")
		if err == nil {
			attached, err = link.AttachTCX(link.TCXOptions{Interface: nic.Attrs().Index, Program: unknown, Attach: ebpf.AttachTCXIngress})
		}
		return err
	})
	defer attached.Close()
	c.await(func() error {
		c.touchView()
		if slow := fmt.Sprint(c.status(lab.Agent, 2).FastPath.SlowTraffic); !strings.Contains(slow, "eth0: other software") {
			return fmt.Errorf("the slow traffic is %s", slow)
		}
		return nil
	})
}

// touchView changes the cluster's state, after which agents and gateways look at their hosts.
func (c *besideCilium) touchView() {
	c.touched++
	c.must(c.Manifests.WriteNamespace("other", map[string]string{"n": fmt.Sprint(c.touched)}, nil))
}
