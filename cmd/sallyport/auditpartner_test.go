package main

import (
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/gateway/audit/journal"
)

// Many call one port of a VIP: a partner's own call is found by its address, or by its port, too.
func TestAuditFindsWhoCalled(t *testing.T) {
	at := time.Date(2026, 11, 21, 14, 3, 7, 0, time.UTC)
	log := filepath.Join(t.TempDir(), "c.jsonl")
	j := journal.New(journal.Config{Path: log, KeepBytes: journal.MinKeep, Gateway: "a"})
	for _, caller := range []string{"198.51.100.7:50001", "198.51.100.7:50002", "198.51.100.8:50001"} {
		from := netip.MustParseAddrPort(caller)
		j.Add(&audit.Record{
			Time: at, Event: audit.EndEvent, Gateway: "a", Start: at, Source: netip.MustParseAddr("10.244.1.10"), SourcePort: 8443, VIP: netip.MustParseAddr("192.0.2.10"), Port: 443,
			Destination: from.Addr(), DestinationPort: from.Port(), Protocol: "tcp", Callback: true, Reason: audit.Finished,
		}, at)
	}
	j.End(at)
	for partner, want := range map[string]int{"": 3, "198.51.100.7": 2, "198.51.100.7:50002": 1, "198.51.100.9": 0, "bank": -1} {
		var out strings.Builder
		cmd := auditCommand()
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		cmd.SetArgs([]string{"--at", at.Format(time.RFC3339), "--port", "443", "--partner", partner, log})
		err := cmd.Execute()
		if got := strings.Count(out.String(), " (caller)"); want >= 0 && got != want {
			t.Errorf("--partner %q finds %d, want %d:\n%s", partner, got, want, out.String())
		}
		if want < 0 && (err == nil || !strings.Contains(err.Error(), "--partner bank: give an address")) {
			t.Errorf("--partner %q: %v", partner, err)
		}
	}
}
