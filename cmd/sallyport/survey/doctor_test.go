package survey

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
)

// A clock is off by what it cannot have been between question and answer; and who gives no
// answer is told of.
func TestDoctorTellsClocksApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// says that it is so late, somewhere on the way of an answer that takes 8 s
		clock := func(node string, early, ahead time.Duration) *doctorTarget {
			return &doctorTarget{program: "agent", where: node, get: func(context.Context) ([]byte, error) {
				time.Sleep(early)
				now := time.Now().Add(ahead)
				time.Sleep(8*time.Second - early)
				return json.Marshal(doctor.Host{Program: "agent", Node: node, Version: "v1", Live: true, Now: now})
			}}
		}
		mute := &doctorTarget{program: "gateway", where: "n9", get: func(context.Context) ([]byte, error) { return nil, errors.New("refused") }}
		r := examine(t.Context(), Config{Timeout: time.Minute, AtOnce: 16}, []*doctorTarget{
			clock("early", 0, 0), clock("late", 8*time.Second, 0), clock("fast", 4*time.Second, time.Hour), clock("slow", 4*time.Second, -time.Hour), mute,
		})
		found := map[string]string{}
		for _, f := range r.Findings {
			found[f.Where] = f.Check + ": " + f.Found
		}
		if len(found) != 2 || found["fast"] != "clock: differs by 1h0m0s from the clock of the host that runs doctor" ||
			found["slow"] != "clock: differs by -1h0m0s from the clock of the host that runs doctor" {
			t.Errorf("found %q", found)
		}
		if r.Hosts != 4 || len(r.Silent) != 1 || r.Silent[0] != (doctor.Silent{Program: "gateway", Where: "n9", Why: "refused"}) {
			t.Errorf("%d answered, silent: %+v", r.Hosts, r.Silent)
		}
	})
}

// answers is a Forwarder with one answer for each path.
type answers map[string]any

func (a answers) Get(_ context.Context, _, _ string, _ int, path string) ([]byte, error) {
	return json.Marshal(a[path])
}

// The gateway does not know it where the node's firewall swallows its question.
func TestDoctorNamesANodeWithoutAnAgent(t *testing.T) {
	pod := status.Pod{Namespace: "shop", Name: "web", Node: "n2", Addr: netip.MustParseAddr("10.244.2.1"), Routes: []string{"payments"}}
	r, err := Doctor(t.Context(), Config{Timeout: time.Hour}, &installation{pods: []corev1.Pod{gatewayPod("gw-0", "n1", "True")}}, answers{
		"/doctor": doctor.Host{Program: "gateway", Node: "n1", Live: true, Now: time.Now()},
		"/status": status.Status{Program: "gateway", Node: "n1", Live: true, Pods: []status.Pod{pod}},
	})
	named := func(f doctor.Finding) bool {
		return f.Severity == doctor.Error && strings.Contains(f.Found, "1 on Node n2")
	}
	if err != nil || !slices.ContainsFunc(r.Findings, named) {
		t.Errorf("findings %v, error %v", r.Findings, err)
	}
}
