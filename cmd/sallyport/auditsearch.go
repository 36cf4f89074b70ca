package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/gateway/audit/journal"
)

// auditSearch is one run of "sallyport audit". A gateway logs connections only while it holds their VIP, so the search
// merges the logs of several files or hosts. It also reports gaps: periods in which the holder lost records, or whose log
// was not read.
type auditSearch struct {
	now    time.Time
	config survey.Config

	mu            sync.Mutex
	search        audit.Search    // filters the records, and passes the matches on
	reading       journal.Reading // the files read so far, and their history of holders and of lost records
	answeredHosts []string        // the hosts that have sent a record, or finished without an error
}

// auditCoverage describes how complete a search was. It is printed after the connections.
type auditCoverage struct {
	Holders []audit.Record      `json:"holders"` // who held the VIPs at the end of the searched time range
	Lost    []audit.Record      `json:"lost"`    // reports of lost records, from the start of the range on
	Looked  []journal.FileStats `json:"looked"`  // the files that were read
	Gaps    []audit.Gap         `json:"gaps"`    // within the range
	// LaterGaps are gaps in the logs after the searched time range. A connection is recorded when it ends, so one that was
	// open in the range is missing if it ended in such a gap.
	LaterGaps []audit.Gap `json:"laterGaps"`

	// Recent is the part of the range that lies in the last minute. A connection that began then has no record while it is open.
	Recent *audit.Gap `json:"recent,omitempty"`

	readFailed bool        // a log could not be read
	unaudited  []audit.Gap // the times in the range in which a route that may match was not audited
}

// addUnaudited makes gaps of the times in which a route was not audited.
func (a *auditCoverage) addUnaudited() {
	a.Gaps = append(a.Gaps, a.unaudited...)
	slices.SortStableFunc(a.Gaps, func(x, y audit.Gap) int { return x.From.Compare(y.From) })
}

// incomplete reports whether connections may be missing from the result. found is the number of matching connections. A gap
// after the range (LaterGaps) and the last minute (Recent) make the result incomplete only if nothing was found.
func (a *auditCoverage) incomplete(found int) bool {
	mayBeLoggedLater := found == 0 && (len(a.LaterGaps) > 0 || a.Recent != nil)
	return a.readFailed || len(a.Gaps) > 0 || mayBeLoggedLater
}

// coverage finishes the search, and computes the gaps in the logs.
func (s *auditSearch) coverage() auditCoverage {
	s.search.Finish()
	q, h := s.search.Question, &s.reading.History
	if q.From.Before(s.now) && q.To.After(s.now) { // a range may end in the future, which must not count as a gap
		q.To = s.now
	}
	a := auditCoverage{
		Holders: append([]audit.Record{}, h.HoldersAt(q.VIP, q.To)...),
		Lost:    []audit.Record{}, Looked: append([]journal.FileStats{}, s.reading.FileStats...),
		Gaps: h.Gaps(q.VIP, q.From, q.To), LaterGaps: []audit.Gap{}, unaudited: h.UnauditedGaps(q),
	}
	if s.now.After(q.To) {
		a.LaterGaps = h.Gaps(q.VIP, q.To, s.now)
	}
	if recent := s.now.Add(-audit.OpenFoundAfter); q.To.After(recent) {
		a.Recent = &audit.Gap{From: slices.MaxFunc([]time.Time{recent, q.From}, time.Time.Compare), To: q.To}
	}
	for _, l := range h.Losses {
		if !l.Record.Time.Before(q.From) {
			a.Lost = append(a.Lost, l.Record)
		}
	}
	slices.SortStableFunc(a.Lost, func(x, y audit.Record) int { return x.Time.Compare(y.Time) })
	slices.SortStableFunc(a.Looked, func(x, y journal.FileStats) int { return strings.Compare(x.Host, y.Host) })
	return a
}

func (s *auditSearch) askHosts(ctx context.Context, hosts, logs []string) error {
	var shells []survey.Shell
	for _, host := range slices.Compact(slices.Sorted(slices.Values(hosts))) {
		shells = append(shells, survey.SSHShell(host))
	}
	return s.askAll(ctx, shells, logs)
}

// askCluster finds the pods of the gateways and agents, and searches the logs on their nodes with askPods.
func (s *auditSearch) askCluster(ctx context.Context, access *clusterAccess, logs []string) error {
	client, forwarder, err := access.connect("audit")
	if err != nil {
		return err
	}
	shells, err := survey.Shells(ctx, s.config, client, forwarder)
	if err != nil {
		return err
	}
	return s.askPods(ctx, shells, logs)
}

// askPods searches through the gateways' pods. If a holder's log is still missing then, it searches through the agents' pods on
// the hosts that have not answered, because a gateway that has moved to another node has left its files behind.
//
// Each shell runs a command in one pod. logs are the paths of the files to search. If there are none, askPods takes the paths
// from the pods' arguments.
func (s *auditSearch) askPods(ctx context.Context, shells []survey.Shell, logs []string) error {
	if len(logs) == 0 {
		logs = auditLogsOf(shells)
	}
	var errs []error
	for _, program := range []string{"gateway", "agent"} {
		errs = append(errs, s.askAll(ctx, slices.DeleteFunc(slices.Clone(shells), func(h survey.Shell) bool {
			return h.Program != program || slices.Contains(s.answeredHosts, h.Host)
		}), logs))
		// A gap without a Cause is a period whose holder's log has not been read.
		hasNoCause := func(g audit.Gap) bool { return g.Cause == "" }
		if !slices.ContainsFunc(s.reading.History.Gaps(s.search.VIP, s.search.From, s.now), hasNoCause) {
			return nil // no holder's log is missing, so hosts that failed do not matter
		}
	}
	if err := errors.Join(errs...); err != nil || len(s.reading.FileStats) > 0 {
		return err
	}
	return errors.New("no node has an audit log: set audit: true on a route, and gateway.audit.output to file or both")
}

// auditLogsOf returns the files that the pods' arguments name.
func auditLogsOf(shells []survey.Shell) (logs []string) {
	for _, h := range shells {
		for _, arg := range h.Args {
			switch flag, value, _ := strings.Cut(arg, "="); {
			case flag == "--state-dir":
				logs = append(logs, auditLogIn(value))
			case flag == "--audit-log" && strings.HasPrefix(value, "/"):
				logs = append(logs, strings.ReplaceAll(value, "//", "/"))
			}
		}
	}
	slices.Sort(logs)
	return slices.Compact(logs)
}

// askAll runs "sallyport audit" on the hosts of the shells in parallel. Each host sends back an excerpt: the matching part of
// its log.
func (s *auditSearch) askAll(ctx context.Context, shells []survey.Shell, logs []string) error {
	args := slices.Concat([]string{"audit", "--output=" + excerptOutput}, auditArgs(s.search.Question), []string{"--"}, logs)
	errs := make([]error, len(shells))
	var asked errgroup.Group
	asked.SetLimit(max(1, s.config.AtOnce))
	for i, shell := range shells {
		asked.Go(func() error {
			if err := s.ask(ctx, shell, args); err != nil {
				errs[i] = fmt.Errorf("read the audit log of %s: %w", shell.Host, err)
			}
			return nil
		})
	}
	_ = asked.Wait() // each host has its own error
	return errors.Join(errs...)
}

// ask runs the search on one host, and merges its output. If the host fails, its record of who held which VIP (History) is left
// out, so the periods in which it held a VIP count as gaps.
func (s *auditSearch) ask(ctx context.Context, shell survey.Shell, args []string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	excerpt, w := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- shell.Run(ctx, args, w)
		_ = w.Close()
	}()
	giveUp := func() { cancel(fmt.Errorf("no answer within %v: give a longer --timeout", s.config.Timeout)) }
	idleTimer := time.AfterFunc(s.config.Timeout, giveUp)
	defer idleTimer.Stop()
	sent := false
	reading, err := journal.ReadExcerpt(idleTimeoutReader{excerpt, idleTimer, s.config.Timeout}, func(r *audit.Record, line string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		sent = true
		s.search.Add(r, line)
	})
	_, _ = io.Copy(io.Discard, idleTimeoutReader{excerpt, idleTimer, s.config.Timeout})
	if runErr := <-ended; runErr != nil {
		if err = runErr; ctx.Err() != nil {
			err = context.Cause(ctx)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if sent || err == nil {
		s.answeredHosts = append(s.answeredHosts, shell.Host)
	}
	if err != nil {
		return err
	}
	s.reading.History.Merge(reading.History)
	for _, l := range reading.FileStats {
		l.Host = shell.Host
		s.reading.FileStats = append(s.reading.FileStats, l)
	}
	return nil
}

// idleTimeoutReader runs a timeout only while Read waits for data. Time spent on a slow consumer of the output therefore does not
// count against the host.
type idleTimeoutReader struct {
	io.Reader
	timer *time.Timer
	limit time.Duration
}

func (r idleTimeoutReader) Read(b []byte) (int, error) {
	r.timer.Reset(r.limit)
	defer r.timer.Stop()
	return r.Reader.Read(b)
}
