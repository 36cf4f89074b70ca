package gateway

import (
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/inspect/doctor"
)

// muteProblems reports the sysctls that would keep this host from answering ARP for a VIP.
func (r *Replica) muteProblems() (problems []cluster.Problem) {
	for _, v := range r.owner.Holdable() {
		setting, err := r.host.Mute(v)
		name, value, _ := strings.Cut(setting, " ")
		switch {
		case err != nil:
			problems = append(problems, cluster.Problem{Object: vipObject(v.Addr), Reason: cluster.Unreadable, Message: err.Error()})
		case setting != "":
			problems = append(problems, cluster.Problem{
				Object: cluster.KindSysctl.Named(name), Reason: cluster.Misconfigured, Message: doctor.Mute(value, v.Addr), Harm: cluster.ARP.Of(v.Addr),
			})
		}
	}
	return problems
}
