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
			problems = append(problems, cluster.KernelUnreadable.On(cluster.KindVIP.Named(v.Addr.String()), err.Error()))
		case setting != "":
			problems = append(problems, doctor.ARPIgnored(name, value, v.Addr))
		}
	}
	return problems
}
