package cluster

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Owners maps each pod IP address to the pods that own it. An address's permissions end with its owner: the next pod with the
// address inherits nothing.
type Owners map[netip.Addr]Owner

// Owner is the pod, or the pods, that an address belongs to. The zero Owner is nobody.
type Owner struct {
	namespace, name, uid string
	allOwners            string // if several pods have the address, this lists them, and the other fields are empty
}

func (o Owner) String() string { return o.namespace + "/" + o.name + "/" + o.uid }

// OwnersOf returns the owners of the addresses on the pod network. If a live pod has the same address as terminating
// pods, the live pod alone owns it, so that their deletion does not end its connections.
func OwnersOf(pods []Pod) Owners { return ownersOf(pods, nil) }

// ownersOf is OwnersOf for the addresses in only, or for all if only is nil.
func ownersOf(pods []Pod, only map[netip.Addr]bool) Owners {
	size := len(pods)
	if only != nil {
		size = len(only)
	}
	s := make(Owners, size)
	s.assign(pods, only, func(p *Pod, _ netip.Addr) bool { return !p.Terminating })
	s.assign(pods, only, func(p *Pod, addr netip.Addr) bool { return p.Terminating && s[addr] == Owner{} })
	return s
}

// assign gives each address to those of its pods for which eligible is true. It skips the pods that have ended (phase Succeeded
// or Failed). s is changed only at the end, so eligible sees s as it was before the call.
func (s Owners) assign(pods []Pod, only map[netip.Addr]bool, eligible func(*Pod, netip.Addr) bool) {
	assigned := map[netip.Addr]Owner{}
	var shared map[netip.Addr][]string
	for i := range pods {
		p := &pods[i]
		if p.Ended || p.HostNetwork {
			continue
		}
		for _, addr := range p.Addrs {
			if only != nil && !only[addr] || !eligible(p, addr) {
				continue
			}
			owner := Owner{namespace: p.Namespace, name: p.Name, uid: p.UID}
			if first, taken := assigned[addr]; taken {
				if shared == nil {
					shared = map[netip.Addr][]string{}
				}
				if shared[addr] == nil {
					shared[addr] = []string{first.String()}
				}
				shared[addr] = append(shared[addr], owner.String())
				continue
			}
			assigned[addr] = owner
		}
	}
	for addr, owners := range shared {
		slices.Sort(owners)
		assigned[addr] = Owner{allOwners: strings.Join(owners, " ")}
	}
	maps.Copy(s, assigned)
}

// Update changes s from the owners of the pods in before to the owners of those in now. It is cheap if few pods differ. It
// returns the former owners of the addresses that changed or lost their owner.
func (s Owners) Update(before, now []Pod) (ended Owners) {
	touched := map[netip.Addr]bool{}
	touch := func(pods []Pod, i int) {
		if i < len(pods) {
			for _, addr := range pods[i].Addrs {
				touched[addr] = true
			}
		}
	}
	for i := range max(len(before), len(now)) {
		if i >= len(before) || i >= len(now) || !sameOwnership(&before[i], &now[i]) {
			touch(before, i)
			touch(now, i)
		}
	}
	ended = Owners{}
	if len(touched) == 0 {
		return ended
	}
	owners := ownersOf(now, touched)
	for addr := range touched {
		was, is := s[addr], owners[addr]
		if was != is && was != (Owner{}) {
			ended[addr] = was
		}
		if is != (Owner{}) {
			s[addr] = is
		} else {
			delete(s, addr)
		}
	}
	return ended
}

// AddMissing copies to s the entries of former for the addresses that s lacks. A nil s stays nil.
func (s Owners) AddMissing(former Owners) {
	for addr, owner := range former {
		if _, known := s[addr]; s != nil && !known {
			s[addr] = owner
		}
	}
}

func sameOwnership(a, b *Pod) bool {
	samePod := a.Name == b.Name && a.UID == b.UID && a.Namespace == b.Namespace
	sameState := a.Ended == b.Ended && a.HostNetwork == b.HostNetwork && a.Terminating == b.Terminating
	return samePod && sameState && slices.Equal(a.Addrs, b.Addrs)
}

// AddrsOf returns the addresses of the pods that run on the pod network, unsorted.
func AddrsOf(pods []Pod) []netip.Addr {
	addrs := make([]netip.Addr, 0, len(pods))
	for i := range pods {
		if p := &pods[i]; !p.Ended && !p.HostNetwork {
			addrs = append(addrs, p.Addrs...)
		}
	}
	return addrs
}

// OwnershipEnded reports whether the address had an owner in before, and has another or none now. If before is nil, the earlier
// owners are unknown. The result is then true if the address has no owner now.
func (s Owners) OwnershipEnded(before Owners, addr netip.Addr) bool {
	if before == nil {
		return s[addr] == Owner{}
	}
	owner := before[addr]
	return owner != Owner{} && owner != s[addr]
}

// Replaced returns the addresses that had an owner in before, and have another now.
func (s Owners) Replaced(before Owners) map[netip.Addr]bool {
	replaced := map[netip.Addr]bool{}
	for _, addr := range s.EndedAddrs(before) {
		if s[addr] != (Owner{}) {
			replaced[addr] = true
		}
	}
	return replaced
}

// EndedAddrs returns the addresses for which OwnershipEnded is true. It returns none if before is nil.
func (s Owners) EndedAddrs(before Owners) []netip.Addr {
	var over []netip.Addr
	for addr, owner := range before {
		if s[addr] != owner {
			over = append(over, addr)
		}
	}
	return over
}
