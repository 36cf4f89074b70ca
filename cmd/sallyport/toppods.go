package main

import (
	"io"
	"slices"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/snat"
)

// printTopPods prints the pods with the most connections.
func printTopPods(w io.Writer, pods []snat.User) {
	printHeader(w, "TOP POD\tVIP\tOPEN CONNECTIONS\tCLOSED", len(pods))
	for _, p := range pods[:min(len(pods), snat.TopPods)] {
		safePrintf(w, "%s/%s\t%s\t%d\t%d\n", p.Namespace, p.Pod, p.VIP, p.Connections-p.Closed, p.Closed)
	}
}

// topPodsOf merges the top pods that the holders report. A standby's counts are left out, because they lack closed and
// unanswered connections.
func topPodsOf(gateways []survey.Member) (pods []snat.User) {
	for _, g := range gateways {
		if g.Status != nil {
			pods = append(pods, g.Status.OfHeldVIPs(g.Status.TopPods)...)
		}
	}
	slices.SortFunc(pods, snat.User.Compare)
	return pods
}
