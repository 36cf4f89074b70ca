package main

import (
	"cmp"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"
	"text/tabwriter"

	"golang.org/x/term"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/summary"
	"github.com/sallyport/sallyport/internal/escape"
)

// These limits keep a summary on one screen.
const (
	maxCauses = 4
	maxNotes  = 2
	fewVIPs   = 4 // up to this many VIPs, the VIP table below the summary shows the holders at a glance
)

// statusSummary is the summary at the top of every status: whether anything is wrong, and which gateway holds which VIPs.
type statusSummary struct {
	faults    []cluster.Problem
	okText    string // the text if nothing is wrong
	notes     []cluster.Problem
	holders   map[netip.Addr]string // by VIP: the gateway that holds it
	blocks    []summary.Block       // CIDRs of further egress IPs, each of which moves with a VIP
	ofCluster bool                  // the status is of a Kubernetes cluster, so advice names Helm values instead of flags
}

// printAbove prints the summary, the tables, and then the problems and notes in full if the summary has abridged them.
func (s statusSummary) printAbove(w io.Writer, tables func(io.Writer)) error {
	var top, rest strings.Builder
	if len(s.faults) == 0 {
		safePrintf(&top, "%s\n", cmp.Or(summary.NotesHeadline(s.notes), s.okText))
	} else {
		safePrintf(&top, "%s:\n", pluralize(len(s.faults), "problem"))
	}
	printedAllFaults := printCauses(&top, "  ", s.faults, maxCauses)
	printedAllNotes := printCauses(&top, "note: ", s.notes, maxNotes)
	writeAligned(&top, s.printHolders)
	writeAligned(&top, s.printBlocks)
	writeAligned(&rest, tables)
	if !printedAllFaults {
		fmt.Fprintln(&rest, "\nAll problems:")
		for _, f := range s.faults {
			safePrintf(&rest, "  %s\n", summary.Line(f))
		}
	}
	if !printedAllNotes {
		fmt.Fprintln(&rest, "\nAll notes:")
		for _, n := range s.notes {
			safePrintf(&rest, "note: %s\n", summary.Line(n))
		}
	}
	text := top.String() + rest.String()
	// Repeat the summary at the end if the first copy would scroll off the screen.
	if scrolls(w, text) {
		text += "\n" + top.String()
	}
	_, err := io.WriteString(reportWriter(w, s.ofCluster), text)
	return err
}

// printCauses groups the faults by cause, and prints one fault for each cause, up to most causes. It reports whether every
// fault was printed.
func printCauses(w io.Writer, prefix string, faults []cluster.Problem, most int) (complete bool) {
	causes := summary.Causes(faults)
	shown := causes[:min(len(causes), most)]
	for _, c := range shown {
		safePrintf(w, "%s%s\n", prefix, c)
		if c.Similar != "" {
			safePrintf(w, "    %s\n", c.Similar)
		}
	}
	if len(causes) > most {
		safePrintf(w, "%sand %s, listed after the tables\n", prefix, pluralize(len(causes)-most, "other cause"))
	}
	return len(shown) == len(faults)
}

// printHolders prints which VIPs each gateway holds. With up to fewVIPs VIPs it prints nothing, because the VIP table shows that.
// There is one exception. The summary also has the table of printBlocks, which shows the holders of the VIPs that have a block.
// If only some VIPs have one, printHolders prints its table too, so that the summary shows all holders.
func (s statusSummary) printHolders(t io.Writer) {
	if len(s.holders) <= fewVIPs && (len(s.blocks) == 0 || len(s.blocks) == len(s.holders)) {
		return
	}
	fmt.Fprintln(t, "\nGATEWAY\tHOLDS\tVIPS")
	for _, h := range summary.Holdings(s.holders) {
		safePrintf(t, "%s\t%d\t%s\n", cmp.Or(h.Gateway, "nobody"), h.Count, h.VIPs)
	}
}

func (s statusSummary) printBlocks(t io.Writer) {
	printHeader(t, "BLOCK\tVIP\tHOLDER\tIN USE", len(s.blocks))
	for _, b := range s.blocks {
		safePrintf(t, "%s\t%s\t%s\t%d of %d\n", b.CIDR, b.VIP, cmp.Or(b.Holder, "nobody"), b.Used, b.Size)
	}
}

// writeAligned writes the tab-separated output of tables to out, in aligned columns.
func writeAligned(out *strings.Builder, tables func(io.Writer)) {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	tables(t)
	_ = t.Flush() // a Builder never fails
}

// scrolls reports whether w is a terminal on which the start of the text would be out of sight.
func scrolls(w io.Writer, text string) bool {
	file, is := w.(*os.File)
	if !is {
		return false
	}
	width, height, err := term.GetSize(int(file.Fd()))
	if err != nil || width == 0 {
		return false
	}
	for line := range strings.Lines(text) {
		height -= (len(line) + width - 1) / width
	}
	return height <= 0
}

// pluralize returns "1 problem" or "2 problems".
func pluralize(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// printNotes prints findings that may be intended and do not count as problems.
func printNotes(w io.Writer, notes []cluster.Problem) {
	for _, n := range notes {
		safePrintf(w, "note: %v\n", n)
	}
}

// clusterProblems returns everything that is wrong in a cluster's overview.
func clusterProblems(o survey.Overview) (wrong []cluster.Problem) {
	isOfRelease := func(p cluster.Problem) bool { return p.Object == survey.WholeInstallation }
	others := slices.DeleteFunc(slices.Clone(o.Problems), isOfRelease)
	wrong = slices.DeleteFunc(slices.Clone(o.Problems), func(p cluster.Problem) bool { return !isOfRelease(p) })
	var answered []status.Status
	for _, m := range slices.Concat(o.Gateways, o.Agents) {
		if m.Problem != "" {
			subject := fmt.Sprintf("%s %s/%s on %s", m.Program, m.Namespace, m.Pod, cmp.Or(m.Node, "no node"))
			if m.Outside { // the gateway runs outside the cluster, so it has no pod
				subject = "outside gateway " + m.Node
			}
			wrong = append(wrong, cluster.PodUnhealthy.On(cluster.Object{Name: subject}, m.Problem))
		}
		if m.Status != nil {
			s := *m.Status
			// m.Problem has already reported a stale cluster state or a failed apply. Hide both from summary.Findings, which
			// would report them again.
			s.Live, s.Apply = true, status.Apply{Done: true}
			answered = append(answered, s)
		}
	}
	wrong = append(wrong, summary.Findings(answered...)...)
	if names := unreadyRoutes(o.Routes); len(names) > 0 {
		wrong = append(wrong, cluster.RoutesNotReady.On(cluster.Object{Name: "EgressRoutes that are not ready"}, abbreviate(names)))
	}
	return append(wrong, others...)
}

// unreadyRoutes returns the names of the routes that are not ready. A route with Ready=True counts too if it has a Message, as when
// its status describes an older spec.
func unreadyRoutes(routes []survey.Route) (names []string) {
	for _, r := range routes {
		if r.Ready != "True" || r.Message != "" {
			names = append(names, r.Name)
		}
	}
	return names
}

// abbreviate joins the first few names for one line, and counts the rest.
func abbreviate(names []string) string { return escape.Few(names, ", ", 5) }
