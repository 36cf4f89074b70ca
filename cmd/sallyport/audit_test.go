package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/gateway/audit/journal"
)

func auditHour(n int) time.Time { return time.Date(2025, 11, 21, n, 0, 0, 0, time.UTC) }

// movedLogs returns the logs of gateways a and b. The VIP moves to b at noon, and shop/long outlives that.
func movedLogs(t *testing.T) (a, b string) {
	t.Helper()
	vip := netip.MustParseAddr("2001:db8:1111:2222:3333:4444:5555:6666")
	connection := func(event audit.Event, pod string, from, to int) audit.Record {
		namespace, name, _ := strings.Cut(pod, "/")
		return audit.Record{
			Time: auditHour(to), Start: auditHour(from), Event: event, Route: namespace, Pod: audit.Pod{Namespace: namespace, Name: name, Node: strings.Repeat("n", 100)},
			Source: vip.Next(), SourcePort: 40000 + uint16(from), VIP: vip, Port: 40000 + uint16(from), Destination: vip.Prev(), DestinationPort: 443,
			Protocol: "tcp", Reason: audit.Finished, TakenOver: from < 12 && to > 12,
		}
	}
	write := func(gateway string, records ...audit.Record) string {
		path := filepath.Join(t.TempDir(), "c.jsonl")
		j := journal.New(journal.Config{Path: path, KeepBytes: journal.MinKeep})
		for _, r := range append(records, audit.Record{Time: auditHour(0), Event: audit.HolderEvent, VIP: vip, Holder: "a"},
			audit.Record{Time: auditHour(12), Event: audit.HolderEvent, VIP: vip, Holder: "b"}) {
			r.Gateway = gateway
			j.Add(&r, time.Now())
		}
		j.End(time.Now().Add(time.Hour))
		return path
	}
	return write("a", connection(audit.EndEvent, "shop/early", 1, 2), connection(audit.EndEvent, "crm/x", 3, 4), connection(audit.StartEvent, "shop/long", 10, 10)),
		write("b", connection(audit.EndEvent, "shop/long", 10, 13), connection(audit.EndEvent, "shop/late", 15, 16))
}

func runAudit(args ...string) (stdout, stderr string, status int) {
	var out, errOut strings.Builder
	cmd := auditCommand()
	cmd.SilenceUsage = true
	cmd.SetOut(&out)
	cmd.SetErr(&errOut)
	cmd.SetArgs(args)
	if err := cmd.Execute(); err != nil {
		status = exitStatus(err)
	}
	return out.String(), errOut.String(), status
}

func podsIn(t *testing.T, lines string) (names []string) {
	t.Helper()
	for line := range strings.Lines(lines) {
		r, err := audit.Parse([]byte(line))
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, r.Pod.Name)
	}
	return names
}

func TestAuditAnswersForARange(t *testing.T) {
	a, b := movedLogs(t)
	for _, c := range []struct {
		args, pods, says string
		status           int
	}{
		{"--from 2025-11-21 A B", "early x long late", "", 0},
		{"--from 2025-11-21 --to 2099-01-01 --route shop B A A", "early long late", "", 0},
		{"--from 2025-11-21T02:30:00Z --to 2025-11-21T11:00:00Z --pod shop/ A B", "long", "", 0},
		{"--from 2025-11-21 --pod shop/late A B", "late", "", 0},
		{"--at 2025-11-21T14:00:00Z A B", "", "", 1},
		{"--at 30s A B", "", "found once it is a minute old", 2},
		{"--at 90s A B", "", "", 1},
		{"--from 2025-11-21 --route crm A", "x", "b held 2001:db8:", 2},
		{"--at 2025-11-21T03:30:00Z A", "x", "after the range", 0},
		{"--at 2025-11-21T05:00:00Z A", "", "after the range", 2},
		{"--from 2025-11-20 --route crm A B", "x", "no log that was read names a holder", 2},
		{"--from 2025-11-21 --route crm A B B.missing", "x", "B.missing", 2},
		{"--route crm A", "", "--from or --at is missing", 1},
		{"--from 1h --to 2h A", "", "is after --to", 1},
		{"--from 1h --pod shop A", "", "give NAMESPACE/NAME", 1},
		{"--from 1h --http 192.0.2.1:9871", "", "give ssh://", 1},
	} {
		args := strings.Fields(c.args)
		for i, arg := range args {
			if log, is := map[string]string{"A": a, "B": b}[arg]; is {
				args[i] = log
			}
		}
		out, said, status := runAudit(append(args, "-o", "jsonl")...)
		if pods := strings.Join(podsIn(t, out), " "); pods != c.pods || status != c.status || !strings.Contains(said, c.says) {
			t.Errorf("%s finds %q with status %d, want %q with %d and %q:\n%s", c.args, pods, status, c.pods, c.status, c.says, said)
		}
		for _, summary := range []string{"--summary=false", "--summary"} {
			if out, _, _ := runAudit(append(args, summary, "-o", "json")...); out != "" && !json.Valid([]byte(out)) {
				t.Errorf("%s %s prints no JSON:\n%s", c.args, summary, out)
			}
			text, _, _ := runAudit(append(args, summary)...)
			if c.status == 2 && strings.Contains(text, "No such connection") {
				t.Errorf("%s denies what it cannot know:\n%s", c.args, text)
			}
			for line := range strings.Lines(text) {
				if len(line) > auditColumns+1 && !strings.Contains(line, "c.jsonl") {
					t.Errorf("%s %s prints %d columns: %s", c.args, summary, len(line)-1, line)
				}
			}
		}
	}
}

// The reader reuses its buffer, and a long answer is printed in two ways.
func TestAuditPrintsALongAnswerWhole(t *testing.T) {
	log, vip := filepath.Join(t.TempDir(), "c.jsonl"), netip.MustParseAddr("192.0.2.10")
	var text []byte
	for i := range sortedUpTo + 1000 {
		r := audit.Record{Time: auditHour(1), Event: audit.EndEvent, Route: fmt.Sprint("r", i%7), Source: vip, VIP: vip, Destination: vip, Port: uint16(i)}
		if i%100 == 0 {
			r.Event = audit.StartEvent
		}
		text = r.Append(text)
	}
	if err := os.WriteFile(log, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, _, _ := runAudit("--from", "2025-11-21", "-o", "jsonl", log); !slices.Equal(slices.Sorted(strings.Lines(out)), slices.Sorted(strings.Lines(string(text)))) {
		t.Error("the printed lines differ from the stored ones")
	}
	if out, _, _ := runAudit("--from", "2025-11-21", "-o", "jsonl", "--summary", log); strings.Count(out, "\n") != 7 || !strings.Contains(out, `{"route":"r6"`) {
		t.Errorf("the summary is\n%s", out)
	}
}

// nodeLogs runs the command for the log of each node, where an agent and a gateway see the same file.
type nodeLogs struct {
	logs  map[string]string
	asked chan string
}

func (n nodeLogs) shell(node, program string) survey.Shell {
	return survey.Shell{Host: node, Program: program, Exec: func(_ context.Context, command []string, stdout, _ io.Writer) error {
		n.asked <- node + " " + program
		if n.logs[node] == "" {
			return errors.New("the node is down")
		}
		cmd := auditCommand()
		cmd.SetOut(stdout)
		cmd.SetArgs(append(slices.Clone(command[2:]), n.logs[node]))
		return cmd.Execute()
	}}
}

func TestAuditAsksAgentsOnlyForAMissingLog(t *testing.T) {
	a, b := movedLogs(t)
	for _, c := range []struct {
		name       string
		logs       map[string]string
		pods       string
		asks, gaps int
	}{
		{"in place", map[string]string{"n1": a, "n2": b}, "[late]", 2, 0},
		{"drained", map[string]string{"n1": a, "n2": a + ".missing", "n3": b}, "[late]", 3, 0},
		{"down", map[string]string{"n1": a, "n3": a + ".missing"}, "[long]", 4, 1},
	} {
		n := nodeLogs{c.logs, make(chan string, 10)}
		var out bytes.Buffer
		s := &auditSearch{now: time.Now(), config: survey.Config{Timeout: time.Minute, AtOnce: 2}, search: audit.Search{
			Question: audit.Question{From: auditHour(14), To: auditHour(20), Namespace: "shop"}, Found: func(_ *audit.Record, line string) { out.WriteString(line) },
		}}
		err := s.askPods(t.Context(), []survey.Shell{
			n.shell("n1", "gateway"), n.shell("n2", "gateway"), n.shell("n1", "agent"), n.shell("n2", "agent"), n.shell("n3", "agent"),
		}, nil)
		gaps := s.coverage().Gaps
		if pods := fmt.Sprint(podsIn(t, out.String())); pods != c.pods || len(n.asked) != c.asks || len(gaps) != c.gaps || (err != nil) != (c.gaps > 0) {
			t.Errorf("%s: found %s by asking %d pods, with the gaps %v: %v", c.name, pods, len(n.asked), gaps, err)
		}
	}
}

// A login shell gets the command as one text, in which a route's name must stay one word.
func TestAuditQuotesItsQuestionForSSH(t *testing.T) {
	dir := t.TempDir()
	for name, script := range map[string]string{"ssh": `shift 3; exec sh -c "$*"`, "sallyport": `printf '%s\n' "$@" >&2; exit 1`} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	const route = `a';echo"$HOME"*b`
	if _, said, status := runAudit("--from", "1h", "--route", route, "--http", "ssh://n1"); status != 2 || !strings.Contains(said, " --route="+route+" ") {
		t.Errorf("status %d: %s", status, said)
	}
}

func TestWhereTheAuditLogGoes(t *testing.T) {
	for logs, want := range map[string]string{
		"": "/state/audit/connections.jsonl false", "-": "- false", "/a -": "/a true", "- /a": "/a true", "/a /b": "/b false", "/a none": "off", "none -": "- false",
	} {
		c, err := (&auditFlags{logs: strings.Fields(logs), keep: "1Gi", queue: 1}).config("a", "/state")
		got := "off"
		if c != nil {
			got = fmt.Sprint(c.Path, " ", c.AlsoStdout)
		}
		if got != want || err != nil {
			t.Errorf("--audit-log %q gives %s, %v; want %s", logs, got, err, want)
		}
	}
}

// The route shop is not audited from 4 to 6 o'clock, and crm from 8 on. Each has an address of the VIP's block.
func TestAuditDoesNotDenyTheConnectionsOfAnUnauditedRoute(t *testing.T) {
	const holder = `{"time":"2025-11-21T%02d:00:00.000Z","event":"holder","gateway":"a","vip":"192.0.2.10","holder":"a",` +
		`"block":"198.19.0.0/28"%s}` + "\n"
	vip := netip.MustParseAddr("198.19.0.3")
	found := audit.Record{
		Time: auditHour(5), Start: auditHour(5), Event: audit.EndEvent, Gateway: "a", Route: "erp",
		Source: vip, VIP: vip, Port: 9, Destination: vip,
	}
	log := filepath.Join(t.TempDir(), "c.jsonl")
	text := fmt.Sprintf(holder, 0, "") + fmt.Sprintf(holder, 4, `,"unaudited":["shop=198.19.0.1"]`) + string(found.Append(nil)) +
		fmt.Sprintf(holder, 6, "") + fmt.Sprintf(holder, 8, `,"unaudited":["crm=198.19.0.2"]`) +
		fmt.Sprintf(holder, 10, `,"tooManyUnaudited":true`) + fmt.Sprintf(holder, 12, "")
	if err := os.WriteFile(log, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	journal.New(journal.Config{Path: log, KeepBytes: journal.MinKeep}).End(time.Now().Add(time.Hour))
	for _, c := range []struct {
		args, says string
		status     int
	}{
		{"03:00:00Z", "No such connection", 1},
		{"03:59:30Z", "audit was off for route shop", 2}, // too young for a start record
		{"05:00:00Z --port 8", "audit was off for route shop", 2},
		{"05:00:00Z --route shop", "audit was off for route shop", 2},
		{"05:00:00Z --vip 198.19.0.1", "audit was off for route shop\n", 2},
		{"05:00:00Z --route crm", "No such connection", 1},
		{"05:00:00Z --vip 198.19.0.2", "No such connection", 1},
		{"05:00:00Z --port 9", "route erp", 0},
		{"07:00:00Z", "No such connection", 1},
		{"09:00:00Z", "audit was off for route crm", 2},
		{"11:00:00Z --route shop", "audit was off for too many routes to list", 2},
	} {
		out, _, status := runAudit(append(strings.Fields("--at 2025-11-21T"+c.args), log)...)
		if status != c.status || !strings.Contains(out, c.says) {
			t.Errorf("%s gives status %d, want %d and %q:\n%s", c.args, status, c.status, c.says, out)
		}
	}
}
