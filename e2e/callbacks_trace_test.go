package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

func TestWhoAnswersACallIsTold(t *testing.T) {
	t.Parallel()
	w := newTracer(t, lab.Options{})
	v4 := families[:1]
	traces := func(caller []string, port int, step, found string) {
		t.Helper()
		w.await(func() error {
			r, err := w.traced(append(caller, fmt.Sprintf("%s:%d", theVIP, port))...)
			switch {
			case err != nil:
				return err
			case step == "" && r.FirstWrong == 0 && r.Complete && strings.Contains(said(r), found):
			case step == "" || r.FirstWrong == 0 || r.Steps[r.FirstWrong-1].Name != step || !strings.Contains(r.Steps[r.FirstWrong-1].Found, found):
				return errors.New(said(r))
			}
			return nil
		})
	}
	says := func(from fmt.Stringer, port int, step, found string) {
		t.Helper()
		traces([]string{"--from", from.String()}, port, step, found)
	}
	says(partner, callbackPort, "consent", "EgressRoute payments has no callback on port 443/tcp")
	w.called(v4, 2)
	says(partner, callbackPort, "", "Service default/hooks answers")
	says(v4[0].public, callbackPort, "caller", "is not among the allowed callers")
	pod := []string{selected(1) + ".default"}
	traces(pod, callbackPort, "caller", w.addrOf(selected(1)).String()+" is not among the allowed callers")
	for _, allowed := range []netip.Addr{w.addrOf(selected(1)), w.NodeIP(1)} {
		w.consent([]side{{vip: theVIP, partner: allowed}}, "")
		traces(pod, callbackPort, "", allowed.String()+" is an allowed caller")
	}
	w.called(v4)
	says(partner, callbackPort, "ready pods", "no pod of Service default/hooks is ready")
	w.must(w.Manifests.Remove("Service", "default", "hooks"))
	says(partner, callbackPort, "service", "no Service uses port 443/tcp of 192.0.2.10")
}
