package tcx

import (
	"net/netip"

	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/vip"
)

// What others' programs have to say about a pod's packets is said to all of them.
func TestAPodWithOthersProgramsTakesTheSlowPath(t *testing.T) {
	for _, at := range []ebpf.AttachType{ebpf.AttachTCXIngress, ebpf.AttachTCXEgress} {
		t.Run(at.String(), func(t *testing.T) {
			p, pod := open(t)
			beside := func(want int) {
				t.Helper()
				p.put(t, aFlow, pod, func(*flow) {})
				if err := p.Apply(state(pod)); err != nil {
					t.Fatal(err)
				}
				if n, err := p.Flows(); err != nil || n != want || (p.podLinks[pod] != nil) != (want > 0) {
					t.Errorf("%d flows go beside netfilter, %v, want %d; attached: %v", n, err, want, p.podLinks[pod])
				}
			}
			beside(1)
			beside(1) // our own are nobody else's
			policy, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, goOn), asm.Return()}})
			if err != nil {
				t.Fatal(err)
			}
			defer policy.Close()
			other, err := attach(policy, at, pod, last)
			if err != nil {
				t.Fatal(err)
			}
			beside(0)
			if err := other.Close(); err != nil {
				t.Fatal(err)
			}
			beside(1)
		})
	}
}

// A host's agent and gateway have programs at one underlay, and do not take each other for somebody else.
func TestOnlyOthersProgramsKeepTheUnderlayFree(t *testing.T) {
	p, _ := openGateway(t)
	agents, err := Open(p.GatewayConfig().Device)
	opened(t, err)
	defer agents.Close()
	look := func() (Device, GatewayConfig, error) {
		t.Helper()
		d, err := ReadDevice(tunnel.DefaultConfig(), nodeIP, netip.Addr{})
		if err != nil {
			t.Fatal(err)
		}
		front, err := ReadGatewayConfig(tunnel.DefaultConfig(), nodeIP, netip.Addr{}, []vip.VIP{{Addr: theVIP, Interface: "eth0"}})
		return d, front, err
	}
	if d, front, err := look(); err != nil || d != p.GatewayConfig().Device || !front.Equal(p.GatewayConfig()) {
		t.Errorf("among themselves: %+v, %+v, %v", d, front, err)
	}
	policy, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, goOn), asm.Return()}})
	if err != nil {
		t.Fatal(err)
	}
	defer policy.Close()
	other, err := attach(policy, ebpf.AttachTCXIngress, p.GatewayConfig().Underlays.All()[0], last)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if d, _, err := look(); d.Underlays[0] != 0 || err == nil || !strings.Contains(err.Error(), "eth0: other software has tc filters or BPF programs there") {
		t.Errorf("with somebody else's: %+v, %v", d, err)
	}
}

func TestALookFindsANewQdisc(t *testing.T) {
	p, pod := open(t)
	if err := p.Apply(state(pod)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ command, why string }{
		{"true", ""}, {"tc qdisc add dev pod root pfifo", whyShaped}, {"tc qdisc del dev pod root", ""}, {"tc qdisc add dev pod clsact", whyFiltered},
	} {
		reroute(t, c.command)
		if err := p.CheckForeignFilters(); err != nil || p.SlowInterfaces()["pod"] != c.why {
			t.Errorf("after %s: %q, %v, want %q", c.command, p.SlowInterfaces()["pod"], err, c.why)
		}
	}
}
