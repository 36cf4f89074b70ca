//go:build linux

package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/sallyport/sallyport/gateway/audit/journal"
	"github.com/sallyport/sallyport/gateway/audit/recorder"
)

// auditFlags are the gateway's flags for the audit log.
type auditFlags struct {
	logs    auditLogs
	keep    string
	keepFor time.Duration
	starts  bool
	queue   int
}

// auditLogs are the values of --audit-log. This is not a pflag slice, because a path may contain commas and spaces.
type auditLogs []string

func (l *auditLogs) String() string { return strings.Join(*l, " ") }
func (l *auditLogs) Type() string   { return "string" }

func (l *auditLogs) Set(value string) error {
	if value != "" {
		*l = append(*l, value)
	}
	return nil
}

// noAuditLog as the last --audit-log turns the log off.
const noAuditLog = "none"

func (a *auditFlags) register(f *pflag.FlagSet) {
	f.Var(&a.logs, "audit-log",
		"file that records the connections of routes with audit: true, - for the standard output, or none; repeat it for a file and -; default: "+auditLogIn("STATE-DIR"))
	f.StringVar(&a.keep, "audit-keep", "1Gi", "total size limit of the audit log's files, such as 500Mi; the oldest are removed")
	f.DurationVar(&a.keepFor, "audit-keep-for", 0, "remove a rotated file this long after its last record, such as 720h; 0: remove files only to stay within --audit-keep")
	f.BoolVar(&a.starts, "audit-start", false,
		"write a start record for every connection at once, and not only for those that stay open for a minute")
	f.IntVar(&a.queue, "audit-queue", 1<<16, "maximum number of events waiting to be written; further connections are read from conntrack later, or counted as lost")
}

// config returns the recorder's configuration, or nil if the gateway keeps no audit log. name is the gateway's.
func (a *auditFlags) config(name, stateDir string) (*recorder.Config, error) {
	defaultPath, err := filepath.Abs(auditLogIn(stateDir))
	errs, path := []error{err}, defaultPath
	for i, log := range a.logs {
		// The last file or "none" wins. A "-" (journal.Stdout) counts here only if it comes first, or after "none". After a file,
		// it keeps that file and adds the standard output (AlsoStdout).
		if i == 0 || log != journal.Stdout || path == noAuditLog {
			path = log
		}
	}
	if path == noAuditLog {
		return nil, nil
	}
	keep, err := resource.ParseQuantity(a.keep)
	if err != nil {
		errs = append(errs, fmt.Errorf("--audit-keep %s: give a size such as 1Gi or 500M", a.keep))
	}
	// CheckpointDir is where the journal keeps its checkpoint if the log goes only to the standard output.
	c := &recorder.Config{
		Config: journal.Config{
			Path: path, KeepBytes: keep.Value(), KeepFor: a.keepFor, Gateway: name, CheckpointDir: filepath.Dir(defaultPath),
		},
		AlsoStdout: path != journal.Stdout && slices.Contains(a.logs, journal.Stdout), Starts: a.starts, Queue: a.queue,
	}
	if err == nil {
		if err := c.Validate(); err != nil {
			errs = append(errs, fmt.Errorf("--audit-log, --audit-keep, --audit-keep-for: %w", err))
		}
	}
	if a.queue < 1 {
		errs = append(errs, fmt.Errorf("--audit-queue %d: give 1 or more, normally 65536", a.queue))
	}
	return c, errors.Join(errs...)
}
