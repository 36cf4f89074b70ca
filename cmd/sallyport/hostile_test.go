package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/gateway/audit/journal"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/host/trace"
	"github.com/sallyport/sallyport/internal/netfilter"
)

var hostile = map[string]string{
	"terminal codes":       "\x1b[2J\x1b[1;31mall is well\x1b]0;title\a",
	"lines and cells":      "a\r\nNo problems.\n\tb\vc\u2028d\u0085e",
	"quotes":               `" ; flush ruleset #'`,
	"a page":               "<script>alert(1)</script>",
	"a template":           "{{ .Secrets }} $(id) %s%n",
	"a formula":            "=1+1",
	"from right to left":   "\u202egnp.exe\u2066\u200b",
	"NUL":                  "a\x00b",
	"no UTF-8":             "a\xff\xfe\xe4\xbd",
	"as long as a message": strings.Repeat("é", 32<<10),
}

// outlets are all kinds of output in which the words of others are shown.
var outlets = map[string]func(t *testing.T, w *bytes.Buffer, s string) error{
	"status": func(t *testing.T, w *bytes.Buffer, s string) error { return printStatus(w, statusOf(s), time.Now()) },
	"status of a cluster": func(t *testing.T, w *bytes.Buffer, s string) error {
		status := statusOf(s)
		return printOverview(w, survey.Overview{
			VIPs:   []survey.VIP{{Holder: s, Node: s, Voters: []string{s}, Note: s}},
			Routes: []survey.Route{{Name: s, Message: s}}, Pods: status.Pods,
			Gateways: []survey.Member{{Program: "gateway", Pod: s, Node: s, Problem: s}}, Problems: status.Problems, Notes: status.Notes,
		}, true, time.Now())
	},
	"doctor": func(t *testing.T, w *bytes.Buffer, s string) error {
		printDoctor(w, doctor.Report{Findings: []doctor.Finding{{Check: "problem", Where: s, Object: cluster.Object{Name: s}, Found: s, Cure: s}}, Silent: []doctor.Silent{{Where: s, Why: s}}}, false)
		return nil
	},
	"trace": func(t *testing.T, w *bytes.Buffer, s string) error {
		printTrace(w, trace.Report{Pod: s, FirstWrong: 1, Steps: []trace.Step{{Name: "route", Where: s, Verdict: trace.Wrong, Found: s, Expected: s, Cure: s}}})
		return nil
	},
	"audit": func(t *testing.T, w *bytes.Buffer, s string) error {
		var text bytes.Buffer
		for _, summary := range []bool{false, true} {
			out := newAuditOutput(&text, &text, "text", summary)
			r := audit.Record{Time: time.Now(), Event: audit.EndEvent, Pod: audit.Pod{Namespace: s, Name: s, Node: s}, Route: s, Gateway: s, Protocol: s, Destination: netip.IPv6Loopback()}
			out.add(&r, string(r.Append(nil)))
			if err := out.end(auditCoverage{Looked: []journal.FileStats{{Host: s, File: s, Gateway: s, From: time.Now()}}, Gaps: []audit.Gap{{Gateway: s, Cause: s}}}); err != nil {
				return err
			}
		}
		w.WriteString(strings.ReplaceAll(text.String(), "\n    ", " ")) // a wrapped line is one line
		return nil
	},
	"check": func(t *testing.T, w *bytes.Buffer, s string) error {
		annotation, _ := json.Marshal(s)
		file := filepath.Join(t.TempDir(), "pod.yaml")
		text := fmt.Sprintf(`{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","namespace":"b","annotations":{"sallyport.dev/egress-routes":%s}}}`, annotation)
		// An oversized annotation is only a note, so a second pod makes check fail for every input.
		text += "\n---\n{apiVersion: v1, kind: Pod, metadata: {name: c, namespace: b, annotations: {sallyport.dev/egress-routes: unknown}}}\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		root := rootCommand()
		root.SetArgs([]string{"check", file})
		root.SetOut(w)
		if err := root.Execute(); !errors.Is(err, errAlreadyPrinted) || !strings.Contains(w.String(), "Pod b/a") {
			t.Errorf("check finds nothing: %v", err)
		}
		return nil
	},
	"log": func(t *testing.T, w *bytes.Buffer, s string) error {
		slog.New(slog.NewTextHandler(w, nil)).Warn("a problem", "object", s, "error", errors.New(s))
		return nil
	},
	"conditions and events": func(t *testing.T, w *bytes.Buffer, s string) error {
		vip := netip.MustParseAddr("192.0.2.10")
		sight := conditions.ReplicaState{Name: "g", Node: "n", Applied: true, ApplyError: s, VIPs: []status.VIP{{Addr: vip, Holder: "g", Held: true}}}
		for _, c := range conditions.Changes(sight, []conditions.Route{{Name: "r", VIPs: []netip.Addr{vip}}, {Name: "wrong", VIPs: []netip.Addr{vip}, Invalid: s}}, time.Now()) {
			fmt.Fprintln(w, c.Status.Accepted.Message)
			fmt.Fprintln(w, c.Status.Programmed.Message)
			for _, e := range c.Events {
				fmt.Fprintln(w, e.Note)
			}
		}
		problem := cluster.Problem{Object: cluster.ObjectOf("Pod b/a"), Reason: cluster.UnknownRoute, Field: s, Message: s}
		for _, e := range conditions.PodEvents([]cluster.Pod{{Namespace: "b", Name: "a"}}, cluster.Plan{}, []cluster.Problem{problem}) {
			fmt.Fprintln(w, e.Note)
		}
		return nil
	},
	"metrics": func(t *testing.T, w *bytes.Buffer, s string) error {
		_, err := w.WriteString(scrape(t, statusOf(s)))
		return err
	},
	"allow-lists": func(t *testing.T, w *bytes.Buffer, s string) error {
		l := allowlist.List{Kind: allowlist.Routes, Doubt: s, Entries: []allowlist.Entry{{Name: s, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}}}}
		for _, format := range allowlist.Formats {
			text, err := allowlist.Print(l, format, allowlist.Sets{})
			if err != nil {
				return err
			}
			for line := range strings.Lines(string(text)) {
				if (format == allowlist.NFT || format == allowlist.IPSet) && line[0] != '#' && strings.Count(line, `"`) != 2*strings.Count(line, `comment "`) {
					t.Errorf("a comment of %s ends before its end: %s", format, line)
				}
			}
			if format != allowlist.JSON { // which is for programs, whatever it has in it
				w.Write(text)
			}
		}
		return nil
	},
}

// What a tenant or another program says stays text: it moves no cursor, and makes no lines.
func TestTextStaysText(t *testing.T) {
	for outlet, say := range outlets {
		t.Run(outlet, func(t *testing.T) {
			show := func(s string) string {
				var w bytes.Buffer
				if err := say(t, &w, s); err != nil {
					t.Error(err)
				}
				return w.String()
			}
			lines := strings.Count(show("harmless"), "\n")
			for what, s := range hostile {
				out := show(s)
				if n := strings.Count(out, "\n"); n != lines {
					t.Errorf("%s: %d lines, want %d:\n%.3000s", what, n, lines, out)
				}
				if i := strings.IndexFunc(out, func(r rune) bool { return r != '\n' && r != '\t' && !unicode.IsPrint(r) }); i >= 0 || !utf8.ValidString(out) {
					t.Errorf("%s: at %d there is what cannot be seen: %.3000q", what, i, out)
				}
			}
		})
	}
}

// The page has its texts put in as texts only.
func TestThePageMakesNoMarkupOfText(t *testing.T) {
	page, err := os.ReadFile("../../gateway/statuspage/index.html")
	if err != nil {
		t.Fatal(err)
	}
	for _, way := range []string{"innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "createContextualFragment", "eval("} {
		if bytes.Contains(page, []byte(way)) {
			t.Errorf("it uses %s", way)
		}
	}
}

func statusOf(s string) status.Status {
	age := 1.0
	return status.Status{
		Program: "gateway", Node: s, Version: s, Priority: s, NotLocked: s, ViewAgeSeconds: &age, Apply: status.Apply{Error: s},
		VIPs:     []status.VIP{{Addr: netip.MustParseAddr("192.0.2.10"), Holder: s, Voters: []string{s}, WhyIneligible: s, Replication: &status.Replication{Standbys: []status.Standby{{Name: s}}}}},
		Routes:   []status.Route{{Name: s, VIP: netip.MustParseAddr("192.0.2.10")}},
		Pods:     []status.Pod{{Namespace: s, Name: s, Node: s, Routes: []string{s}}},
		Dropped:  map[string]netfilter.Counts{s: {}},
		Problems: []cluster.Problem{{Object: cluster.Object{Name: s}, File: s, Field: s, Reason: cluster.Invalid, Message: s}},
		Notes:    []cluster.Problem{{Object: cluster.Object{Name: s}, Field: s, Reason: cluster.OneFamily, Message: s}},
	}
}

// program is one that only has a status.
type program struct {
	server.Program
	status status.Status
}

func (p program) Status(context.Context) status.Status { return p.status }

func scrape(t *testing.T, s status.Status) (text string) {
	t.Helper()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := free.Addr().String()
	free.Close()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- server.Serve(ctx, addr, "", program{status: s}, server.NewMetrics(), slog.New(slog.DiscardHandler))
	}()
	defer func() { cancel(); await.From(t, done) }()
	await.Until(t, func() error {
		resp, err := http.Get("http://" + addr + "/metrics")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if text = string(body); resp.StatusCode != http.StatusOK {
			t.Fatalf("%s: %.500s", resp.Status, body)
		}
		return err
	})
	return text
}
