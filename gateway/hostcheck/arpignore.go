package hostcheck

import (
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/doctor"
)

// arpIgnoreProblems reports the sysctls, such as arp_ignore=8, that would keep this host from answering ARP for a VIP.
func arpIgnoreProblems(env part.Env) (problems []cluster.Problem) {
	for _, v := range env.Owner.Holdable() {
		setting, err := env.Host.ARPBlockingSysctl(v) // "NAME VALUE", or "" if nothing blocks ARP
		name, value, _ := strings.Cut(setting, " ")
		switch {
		case err != nil:
			problems = append(problems, cluster.Problem{Object: cluster.KindVIP.Named(v.Addr.String()), Reason: cluster.Unreadable, Message: err.Error()})
		case setting != "":
			problems = append(problems, cluster.Problem{
				// The Harm tells the election that none of the VIP's traffic would pass on this gateway.
				Object: cluster.KindSysctl.Named(name), Reason: cluster.Misconfigured, Effect: cluster.Drop, Message: doctor.ARPIgnoreMessage(value, v.Addr), Harm: cluster.ARP.Of(v.Addr).AsTotal(),
			})
		}
	}
	return problems
}
