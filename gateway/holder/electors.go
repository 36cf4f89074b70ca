package holder

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/election/gossip"
)

// electors are the members whose votes count, by name or by address. Other votes are ignored: more voters than
// --replicas could elect two holders.
type electors struct {
	names    []string
	previous []string            // from --previous-members, while a rollout changes the names
	addrs    map[netip.Addr]bool // used only if names is nil
}

var errUnnamedVoters = errors.New("the voters are not named, so a surplus gateway could form a second quorum (split brain): " +
	"list the names of all gateways in --members, or the IP addresses of all gateways in --join")

// has reports whether the sender of a message is an elector.
func (e electors) has(m gossip.Message) bool {
	if e.names == nil {
		return e.addrs[m.Addr.Addr()]
	}
	return slices.Contains(e.names, m.From) || slices.Contains(e.previous, m.From)
}

// flag returns the command-line flag that the electors come from.
func (e electors) flag() string {
	if e.addrs == nil {
		return "--members"
	}
	return "--join"
}

// electors returns the electors by name from --members. Without that flag it returns them by address: --join and this member's
// own address together must then list every gateway. Names suit pods, which keep their name when they move. Addresses suit
// plain hosts.
func (c Config) electors() (electors, error) {
	if len(c.Members) > 0 {
		names := slices.Compact(slices.Sorted(slices.Values(c.Members)))
		previous := slices.Compact(slices.Sorted(slices.Values(c.PreviousMembers)))
		switch {
		case len(names) != len(c.Members):
			return electors{}, fmt.Errorf("--members %q: name each gateway once", c.Members)
		case len(names) != c.Replicas:
			return electors{}, fmt.Errorf("--members names %d gateways where --replicas says %d: name all of them, the same on each",
				len(names), c.Replicas)
		case slices.Equal(names, previous):
			return electors{}, fmt.Errorf("--previous-members %q: are the same as --members: give the list before the change, or remove the flag", c.PreviousMembers)
		case len(previous) != len(c.PreviousMembers):
			return electors{}, fmt.Errorf("--previous-members %q: name each gateway once", c.PreviousMembers)
		case !slices.Contains(names, c.Name) && !slices.Contains(previous, c.Name):
			return electors{}, fmt.Errorf("--members %q: does not name this gateway, %s: name all of them, the same on each, or correct --name", c.Members, c.Name)
		}
		return electors{names: names, previous: previous}, nil
	}
	if len(c.PreviousMembers) > 0 {
		return electors{}, fmt.Errorf("--previous-members %q: needs --members with the new list", c.PreviousMembers)
	}
	addrs := map[netip.Addr]bool{c.NodeIP: true}
	for _, j := range c.Join {
		addr, err := netip.ParseAddr(j)
		if err != nil {
			withPort, err := netip.ParseAddrPort(j)
			if err != nil {
				return electors{}, errUnnamedVoters // a host name, whose address may change
			}
			addr = withPort.Addr()
		}
		addrs[addr] = true
	}
	if len(addrs) < c.Replicas {
		return electors{}, errUnnamedVoters
	}
	if len(addrs) > c.Replicas {
		return electors{}, fmt.Errorf("--join and --node-ip %s are %d gateways where --replicas says %d, so two quorums of %d could form (split brain): make them agree",
			c.NodeIP, len(addrs), c.Replicas, c.Replicas/2+1)
	}
	if c.Replicas == 1 {
		// A sole gateway may later become part of a larger group. It can hand its VIPs over to that group only if it has a list
		// of names, so give it one with its own name.
		return electors{names: []string{c.Name}, addrs: addrs}, nil
	}
	return electors{addrs: addrs}, nil
}
