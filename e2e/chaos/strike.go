package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/sallyport/sallyport/e2e/lab"
)

// strike carries a fault out on node j, and gives what ends it. What was done at the
// switch the lab's Heal ends, for all faults at once.
func (w *world) strike(ctx context.Context, f Fault, at map[Role]int) (repair func() error, err error) {
	nothing := func() error { return nil }
	j, all := at[f.Role], w.Options.GatewayNodes
	switch f.Kind {
	case SilentCut:
		return nothing, w.CutOutsideSilently(j)
	case CarrierCut:
		return nothing, w.CutOutside(j)
	case GossipCut:
		return nothing, w.CutGossip(j)
	case OneWay:
		return nothing, w.CutOneWay(j, at[f.Other])
	case Partition:
		return nothing, w.Partition(w.Others(j))
	case Isolate:
		return nothing, w.Isolate()
	case Loss:
		return nothing, w.Lose(j, f.Percent)
	case PowerCut:
		_, err := w.PowerCut(j)
		return func() error { w.hangUp(j); return errors.Join(w.Reboot(j), w.start(j)) }, err
	case PauseGateway, PauseAgent:
		p, err := w.Program(role[f.Kind], j)
		if err != nil {
			return nothing, err
		}
		return p.Continue, p.Pause()
	case KillGateway, KillAgent:
		return w.starter(role[f.Kind], j), w.kill(role[f.Kind], j)
	case EndGateway:
		return w.starter(lab.Gateway, j), w.end(lab.Gateway, j)
	case HandOver:
		return nothing, w.handOver(ctx, f.Role, at)
	case KillGateways:
		return nothing, errors.Join(w.kill(lab.Gateway, all...), w.starter(lab.Gateway, all...)())
	case KillAgents:
		return w.starter(lab.Agent, all...), w.kill(lab.Agent, all...)
	case Routes:
		return w.changeRoutes()
	case Pods:
		return nothing, w.changePods(ctx, j)
	case Reinstall:
		return w.reinstall(j)
	case FullDisk:
		err := w.endBoth(j)
		for _, r := range bothRoles {
			if err == nil {
				_, err = w.StartOnFullDisk(r, j)
			}
		}
		// Killed, since one that has only just started dies of a SIGTERM, too.
		return func() error {
			return errors.Join(w.kill(lab.Agent, j), w.kill(lab.Gateway, j), w.start(j))
		}, err
	case SpoiltState:
		return nothing, errors.Join(w.kill(lab.Gateway, j), w.kill(lab.Agent, j), w.spoil(j), w.start(j))
	case ForgetfulNode:
		return nothing, errors.Join(w.kill(lab.Gateway, j), w.kill(lab.Agent, j),
			os.RemoveAll(w.StateDir(lab.Gateway, j)), os.RemoveAll(w.StateDir(lab.Agent, j)), w.start(j))
	case LoseLabel:
		return w.relabel("", j)
	case LoseLabels:
		return w.relabel("", w.members(w.groupOf(at[Holder]))...)
	case SwapLabels:
		own := w.groupOf(j)
		others := w.members(own.other())
		return nothing, errors.Join(w.label(own, others[j%len(others)]), w.label(own.other(), j))
	case KillPair:
		w.down = slices.DeleteFunc(slices.Clone(w.Options.VIPs), func(vip netip.Addr) bool { return !w.owns(pair, vip) })
		return func() error { w.down = nil; return w.starter(lab.Gateway, w.members(pair)...)() }, w.kill(lab.Gateway, w.members(pair)...)
	}
	return nothing, fmt.Errorf("nothing is known of the fault %q", f.Kind)
}

// handOver gives the VIP in focus to the node of a role; the holder's stands for anybody.
// Who holds is asked again each time, for an election may come first on a busy machine.
func (w *world) handOver(ctx context.Context, to Role, at map[Role]int) error {
	if !slices.Contains(w.gatewaysOf(w.focus), at[to]) { // a pair has no second standby
		to = Standby1
	}
	successor := at[to]
	if to == Holder {
		successor = anyNode
	}
	return w.await(ctx, backWithin, func() error { return w.handOverTo(ctx, w.focus, successor) })
}

var (
	role      = map[Kind]lab.Role{PauseGateway: lab.Gateway, KillGateway: lab.Gateway, PauseAgent: lab.Agent, KillAgent: lab.Agent}
	bothRoles = []lab.Role{lab.Gateway, lab.Agent}
)

func (w *world) starter(role lab.Role, nodes ...int) func() error {
	return func() error {
		var errs []error
		for _, j := range nodes {
			_, err := w.Start(role, j)
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	}
}

func (w *world) start(j int) error {
	if w.IsOutside(j) {
		return w.starter(lab.Gateway, j)()
	}
	return errors.Join(w.starter(lab.Gateway, j)(), w.starter(lab.Agent, j)())
}

func (w *world) kill(role lab.Role, nodes ...int) error {
	var errs []error
	for _, j := range nodes {
		p, err := w.Program(role, j)
		if err == nil {
			err = p.Kill()
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (w *world) end(role lab.Role, j int) error {
	p, err := w.Program(role, j)
	if err != nil {
		return err
	}
	return p.Stop()
}

func (w *world) endBoth(j int) error { return errors.Join(w.end(lab.Agent, j), w.end(lab.Gateway, j)) }

func (w *world) spoil(j int) error {
	const half = `{"routes": [{"name": "half a vi`
	return errors.Join(w.SpoilState(lab.Gateway, j, half), w.SpoilState(lab.Agent, j, half))
}
