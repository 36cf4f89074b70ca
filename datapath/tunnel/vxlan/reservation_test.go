package vxlan

import (
	"context"
	"maps"
	"net/netip"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// TestASlotStays and is free again, whatever VIPs come and go on either program of a host: all that there is room for, too.
func TestASlotStays(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	cfg.Marks.Mask = 0x700 // six VIPs
	agent, gateway := applier(t, cfg), applier(t, cfg)
	claim := func(a *Applier, marks tunnel.Marks, vips []byte) (tunnel.Marks, map[netip.Addr]int, error) {
		slots := map[netip.Addr]int{}
		marks, err := a.Reserve(t.Context(), marks, func(m tunnel.Marks) (tunnel.Plan, error) {
			c := cfg
			c.Marks = m
			var ends []tunnel.Remote
			for _, n := range vips {
				v := netip.AddrFrom4([4]byte{192, 0, 2, n})
				ends = append(ends, tunnel.Remote{VIP: v, Inside: v})
			}
			policyRoutes, err := c.PolicyRoutes(ends)
			clear(slots)
			for _, w := range policyRoutes {
				slots[w.VIP] = w.Table - cfg.TableBase
			}
			if a == agent {
				return c.AgentPlan(local, policyRoutes), err
			}
			return c.GatewayPlan(local, nil, policyRoutes...), err
		})
		return marks, slots, err
	}
	rapid.Check(t, func(t *rapid.T) {
		marks, before := cfg.Marks, map[netip.Addr]int{}
		for _, a := range []*Applier{agent, gateway} {
			if _, _, err := claim(a, cfg.Marks, nil); err != nil {
				t.Fatal(err)
			}
		}
		for range 5 {
			vips := rapid.SliceOfNDistinct(rapid.ByteRange(10, 20), 0, 6, rapid.ID[byte]).Draw(t, "VIPs")
			marks, _, _ = claim(agent, marks, vips) // the gateway may still have claimed others
			_, held, err := claim(gateway, cfg.Marks, vips)
			if err != nil {
				t.Fatalf("the gateway does not start: %v", err)
			}
			var slots map[netip.Addr]int
			if marks, slots, err = claim(agent, marks, vips); err != nil || len(slots) != len(vips) || !maps.Equal(slots, held) {
				t.Fatalf("the agent has slots %v, the gateway %v, %v", slots, held, err)
			}
			taken := map[int]bool{}
			for v, slot := range slots {
				if had, was := before[v]; taken[slot] || slot < 1 || slot > 6 || was && had != slot {
					t.Fatalf("slots %v, before %v", slots, before)
				}
				taken[slot] = true
			}
			before = slots
		}
	})
}

// TestAgentAndGatewayAgree though both claim slots for VIPs at the same time, each in another order
// and with some of its own.
func TestAgentAndGatewayAgree(t *testing.T) {
	for _, s := range bothStacks {
		t.Run(s.name, func(t *testing.T) { agentAndGatewayAgree(t, s) })
	}
}

func agentAndGatewayAgree(t *testing.T, s *stack) {
	host(t)
	cfg := tunnel.DefaultConfig()
	vip := func(n int) netip.Addr {
		b := s.vip.AsSlice()
		b[len(b)-1] = byte(n)
		a, _ := netip.AddrFromSlice(b)
		return a
	}
	programs := []struct {
		a        *Applier
		from, to int
		plan     func(c tunnel.Config, policyRoutes []tunnel.PolicyRoute) tunnel.Plan
		marks    tunnel.Marks
	}{
		{a: applier(t, cfg), from: 10, to: 30, plan: func(c tunnel.Config, policyRoutes []tunnel.PolicyRoute) tunnel.Plan {
			return c.AgentPlan(s.one, policyRoutes)
		}},
		{a: applier(t, cfg), from: 20, to: 38, plan: func(c tunnel.Config, policyRoutes []tunnel.PolicyRoute) tunnel.Plan {
			return c.GatewayPlan(s.one, nil, policyRoutes...)
		}},
	}
	before := map[netip.Addr]int{}
	for more := range 3 {
		var both sync.WaitGroup
		for i := range programs {
			p := &programs[i]
			both.Go(func() {
				var vips []tunnel.Remote
				for n := p.to - 10 + 5*more; n >= p.from; n-- {
					vips = append(vips, tunnel.Remote{VIP: vip(n), Inside: vip(n)})
				}
				p.marks.Mask = cfg.Marks.Mask
				marks, err := p.a.Reserve(context.Background(), p.marks, func(m tunnel.Marks) (tunnel.Plan, error) {
					c := cfg
					c.Marks = m
					policyRoutes, err := c.PolicyRoutes(vips)
					return p.plan(c, policyRoutes), err
				})
				if err != nil {
					t.Error(err)
				}
				p.marks = marks
			})
		}
		both.Wait()
		for v, slot := range programs[0].marks.Given {
			if other, has := programs[1].marks.Given[v]; has && other != slot {
				t.Errorf("%s has slot %d for one, %d for the other", v, slot, other)
			}
			if had, was := before[v]; was && had != slot {
				t.Errorf("%s had slot %d, and has %d", v, had, slot)
			}
		}
		before = maps.Clone(programs[0].marks.Given)
		maps.Copy(before, programs[1].marks.Given)
		taken := map[int]netip.Addr{}
		for v, slot := range before {
			if other, is := taken[slot]; is {
				t.Errorf("%s and %s have slot %d", v, other, slot)
			}
			taken[slot] = v
		}
	}
}
