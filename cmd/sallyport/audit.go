package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/gateway/audit/journal"
)

// auditLogIn returns the default path of the audit log.
func auditLogIn(stateDir string) string { return path.Join(stateDir, "audit", "connections.jsonl") }

// excerptOutput is the hidden --output format in which the command, run on another host, sends back the matching part of its
// log.
const excerptOutput = "excerpt"

// auditCommand returns "sallyport audit". It searches local files itself. For other hosts, it runs the same command there,
// through ssh or pods/exec, and merges the results: see auditSearch.
func auditCommand() *cobra.Command {
	var filters auditFilterFlags
	var access clusterAccess
	var output, stateDir string
	var hosts []string
	var summary bool
	cmd := &cobra.Command{
		Use:   "audit (--from TIME [--to TIME] | --at TIME) [LOG...]",
		Short: "List the connections of audited routes, or find the pod behind one",
		Long: `Searches audit logs, including their rotated files, for the connections of routes with
audit: true that overlap a range of time. A gateway records connections only while it holds
the VIP. As kubectl sallyport, the command searches the logs of the whole cluster. For plain
hosts, give --http, or pass copies of all gateways' logs.

An open connection is found once it is a minute old, or at once if the gateways run with
--audit-start.

For a callback, --port is the VIP's port that the partner connected to. Use --partner to
narrow the search.

The exit status is 0 if connections are found, and 1 if there is none. It is 2 if the answer
may be incomplete: the range has a gap, or nothing was found in a range that reaches into the
last minute. The answer ends with the gaps.`,
		Example: `  kubectl sallyport audit --from 2027-01-01 --to 2027-02-01 --route payments -o jsonl
  kubectl sallyport audit --from 24h --pod shop/ --summary
  sallyport audit --at 14:03:07 --port 43211 --http ssh://n1,ssh://n2,ssh://n3`,
		RunE: func(cmd *cobra.Command, logs []string) error {
			now, flags := time.Now(), cmd.Flags()
			query, err := filters.parse(now)
			if !slices.Contains([]string{"text", "json", "jsonl", excerptOutput}, output) {
				err = errors.Join(err, fmt.Errorf("--output %s: choose text, json or jsonl", output))
			}
			// On a gateway's host, the environment variables for --http and the cluster's flags are meant for the gateway. So
			// only the command line counts.
			given := func(name string) bool { return onCommandLine(flags, name) }
			if given("http") && slices.ContainsFunc(hosts, func(h string) bool { return !strings.HasPrefix(h, survey.SSH) }) {
				err = errors.Join(err, fmt.Errorf("--http %s: only root may read the audit log, so no port serves it: give ssh://[USER@]HOST[:PORT]", strings.Join(hosts, ",")))
			}
			if err != nil {
				return err
			}
			// Search a cluster if a flag for one is given, or if kubectl runs the command without a LOG.
			inCluster := namesCluster(flags, given) || isKubectlPlugin() && len(logs) == 0
			// Plain hosts, remote or local, get the default path.
			if len(logs) == 0 && (given("http") || !inCluster) {
				logs = []string{auditLogIn(stateDir)}
			}
			if output == excerptOutput {
				return journal.WriteExcerpt(cmd.OutOrStdout(), query, logs)
			}
			out := newAuditOutput(cmd.OutOrStdout(), cmd.ErrOrStderr(), output, summary)
			s := &auditSearch{search: audit.Search{Question: query, Found: out.add}, now: now, config: access.survey}
			switch {
			case given("http"):
				err = s.askHosts(cmd.Context(), hosts, logs)
			case inCluster:
				err = s.askCluster(cmd.Context(), &access, logs)
			default:
				err = s.readFiles(logs)
			}
			if err != nil && len(s.reading.FileStats) == 0 && out.count == 0 { // no file was read at all
				return incompleteError{err}
			}
			a := s.coverage()
			a.readFailed = err != nil
			// A list without --route is one of the audited routes' connections. Other routes matter only if it is empty.
			if query.Route != "" || out.count == 0 {
				a.addUnaudited()
			}
			// incompleteError gives exit status 2. errAlreadyPrinted adds no message, and on its own gives status 1.
			switch err = errors.Join(err, out.end(a)); {
			case err != nil || a.incomplete(out.count):
				return incompleteError{cmp.Or(err, errAlreadyPrinted)}
			case out.count == 0:
				return errAlreadyPrinted
			}
			return nil
		},
	}
	f := cmd.Flags()
	filters.register(f)
	f.BoolVar(&summary, "summary", false, "count the connections by route, namespace, VIP and destination, instead of listing them")
	f.StringVarP(&output, "output", "o", "text", "text, json, or jsonl for the stored lines")
	f.StringSliceVar(&hosts, "http", nil, "hosts whose logs to search, each as ssh://[USER@]HOST[:PORT]")
	f.StringVar(&stateDir, "state-dir", "/var/lib/sallyport", "the gateway's state directory, which has the default LOG")
	access.register(f)
	f.IntVar(&access.survey.AtOnce, "at-once", 16, "number of hosts to search in parallel")
	timeout := f.Lookup("timeout") // longer than for status: a host reads its whole log
	access.survey.Timeout = 2 * time.Minute
	timeout.DefValue, timeout.Usage = "2m0s", "how long a host may send nothing"
	return cmd
}

// readFiles searches logs on this host. A log that is named twice, as by a pattern that matches its rotated files, is read once.
func (s *auditSearch) readFiles(logs []string) error {
	var errs []error
	logs = slices.Clone(logs)
	slices.SortStableFunc(logs, func(a, b string) int { return cmp.Compare(len(a), len(b)) }) // a log before its rotated files
	for _, log := range logs {
		file, _ := os.Stat(log) // ReadJournal reports the error
		if !slices.ContainsFunc(s.reading.FileStats, func(l journal.FileStats) bool {
			readBefore, err := os.Stat(l.File)
			return file != nil && err == nil && os.SameFile(file, readBefore)
		}) {
			errs = append(errs, s.reading.ReadJournal(log, s.search.Add))
		}
	}
	return errors.Join(errs...)
}
