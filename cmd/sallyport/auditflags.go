//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/sallyport/sallyport/audit/journal"
	"github.com/sallyport/sallyport/audit/recorder"
)

// auditFlags are the gateway's flags for the audit log.
type auditFlags struct {
	log, keep string
	keepFor   time.Duration
	starts    bool
	queue     int
}

// defaultAuditLog is the path that the chart uses.
const defaultAuditLog = "/var/lib/sallyport/audit/connections.jsonl"

func (a *auditFlags) register(f *pflag.FlagSet) {
	f.StringVar(&a.log, "audit-log", "",
		"file that records the connections of routes with audit: true, such as "+defaultAuditLog+", or - for the standard output")
	f.StringVar(&a.keep, "audit-keep", "1Gi", "total size limit of the audit log's files, such as 500Mi; the oldest are removed")
	f.DurationVar(&a.keepFor, "audit-keep-for", 0, "remove a rotated file this long after its last record, such as 720h; 0: remove files only to stay within --audit-keep")
	f.BoolVar(&a.starts, "audit-start", false, "also write a record when a connection starts, so that open connections can be found")
	f.IntVar(&a.queue, "audit-queue", 1<<16, "maximum number of events waiting to be written; further connections are read from conntrack later, or counted as lost")
}

// config returns the recorder's configuration, or nil if the gateway keeps no audit log.
func (a *auditFlags) config(name string) (*recorder.Config, error) {
	if a.log == "" {
		return nil, nil
	}
	var errs []error
	keep, err := resource.ParseQuantity(a.keep)
	if err != nil {
		errs = append(errs, fmt.Errorf("--audit-keep %s: give a size such as 1Gi or 500M", a.keep))
	}
	c := &recorder.Config{
		Config: journal.Config{Path: a.log, Keep: keep.Value(), For: a.keepFor, Gateway: name}, Starts: a.starts, Queue: a.queue,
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
