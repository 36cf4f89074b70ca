package agent

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
)

// On a host without Kubernetes, an administrator writes Pod manifests by hand to select Docker or Podman containers. This file
// checks those Pods against the host's container networks.

// describeContainers reports mismatches between the container networks of a host without Kubernetes and its hand-written Pods.
// device is the name of the tunnel device.
func describeContainers(s *status.Status, plan cluster.Plan, device string) {
	if slices.ContainsFunc(plan.Pods, handWritten) {
		s.Problems = append(s.Problems, dockerDropProblems(plan.Pods, device)...)
		s.Notes = append(s.Notes, absentSubnetNotes(s.Pods)...)
	}
}

// handWritten reports whether a Pod was written by hand to describe containers: it has no UID, or it gives a whole subnet
// instead of one address.
func handWritten(p cluster.PlannedPod) bool { return p.UID == "" || p.Subnet.IsValid() }

// traceContainer returns the problems that keep replies from reaching the container with the address.
func traceContainer(pods []cluster.PlannedPod, addr netip.Addr, device string) []cluster.Problem {
	i := slices.IndexFunc(pods, func(p cluster.PlannedPod) bool { return p.Addr == addr && handWritten(p) })
	if i < 0 {
		return nil
	}
	return dockerDropProblems(pods[i:i+1], device)
}

// dockerDropProblems returns a problem if Docker drops the replies to one of the pods. Docker has a rule that drops packets for
// a container's address unless they come from its bridge, and replies come from the tunnel device. That rule is in prerouting,
// where no counter of Sallyport sees it.
func dockerDropProblems(pods []cluster.PlannedPod, device string) []cluster.Problem {
	blocked, err := nft.BlockedAddrs(device)
	if err != nil {
		return []cluster.Problem{cluster.KernelUnreadable.On(doctor.HostFirewall, err.Error())}
	}
	i := slices.IndexFunc(pods, func(p cluster.PlannedPod) bool { return blocked[p.Addr] })
	if i < 0 {
		return nil
	}
	return []cluster.Problem{cluster.DockerDropsReplies.On(doctor.HostFirewall, fmt.Sprintf(
		"Docker's PREROUTING rule drops all replies to %s of Pod %s/%s: "+
			"create its network with -o com.docker.network.bridge.trusted_host_interfaces=%s",
		pods[i].Addr, pods[i].Namespace, pods[i].Name, device))}
}

// absentSubnetNotes returns a note for each Pod whose subnet is on no interface of this host. That is not a problem, because
// Podman has a bridge only while a container uses it.
func absentSubnetNotes(pods []status.Pod) (notes []cluster.Problem) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	for _, p := range pods {
		attached := func(a net.Addr) bool {
			network, err := netip.ParsePrefix(a.String())
			return err == nil && network.Overlaps(p.Subnet)
		}
		if p.Subnet.IsValid() && !slices.ContainsFunc(addrs, attached) {
			notes = append(notes, cluster.SubnetAbsent.OnField(cluster.KindPod.Named(p.Namespace+"/"+p.Name),
				"status.podIPs", fmt.Sprintf(
					"no interface of Node %s is in %s: give the containers' bridge network this subnet, or correct the Pod; "+
						"Podman creates the bridge with the first container", p.Node, p.Subnet)))
		}
	}
	return notes
}
