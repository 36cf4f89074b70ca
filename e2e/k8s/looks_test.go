package k8s

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/gateway/statuspage"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/trace"
)

// token of who is not on the host of a gateway or an agent.
const token = "correct-horse-battery-staple"

const pageToken = `
apiVersion: v1
kind: Namespace
metadata: {name: ` + namespace + `}
---
apiVersion: v1
kind: Secret
metadata: {name: page, namespace: ` + namespace + `}
stringData: {token: ` + token + `}
`

// looks has each tool say once that all is well, as seen by way of the API server. What they
// say when it is not is proven in labs.
func (w *world) looks(l *load) {
	w.t.Helper()
	w.plugin()
	steered := len(w.pods(l.app)) + 1 // and the one elsewhere
	w.await(func() error { return w.listed(steered) })
	w.await(w.eventful)
	w.await(func() error { return w.overview(steered) })
	w.await(func() error {
		r, err := w.doctor()
		if err == nil && (len(r.Findings) > 0 || len(r.Silent) > 0 || r.Hosts != 2*len(w.everyNode())) {
			err = fmt.Errorf("doctor finds something: %+v", r)
		}
		return err
	})
	w.await(func() error { return w.traced(l.pods[1], fmt.Sprintf("%s:%d", partner, lab.TCPPort)) })
	w.await(func() error { return w.paged(steered) })
	w.await(w.scraped)
}

// listed looks at the line that kubectl has of the route.
func (w *world) listed(pods int) error {
	line := strings.Join(strings.Fields(w.kubectl("get", "egressroute", "payments")), " ")
	want := fmt.Sprintf("NAME VIP HOLDER PODS READY DROPPING AGE payments %s %s %d True ", theVIP,
		lab.NodeName(w.holder(w.everyNode()...)), pods)
	if !strings.HasPrefix(line, want) {
		return fmt.Errorf("kubectl get egressroute says %q, want %q", line, want)
	}
	return nil
}

// eventful looks for events on the route and on pods of either namespace.
func (w *world) eventful() error {
	events := w.kubectl("get", "events.events.k8s.io", "-A", "-o", `jsonpath={range .items[*]}{.reportingController} {.regarding.kind} {.regarding.namespace}{"\n"}{end}`)
	for _, want := range []string{"sallyport.dev/gateway EgressRoute", "sallyport.dev/agent Pod default", "sallyport.dev/agent Pod elsewhere"} {
		if !strings.Contains(events, want) {
			return fmt.Errorf("no event of %s:\n%s", want, events)
		}
	}
	return nil
}

// overview looks at what all programs together say of the cluster.
func (w *world) overview(pods int) error {
	said, err := w.API.Kubectl(w.ctx, "", "sallyport", "status", "-o", "json")
	if err != nil {
		return err
	}
	var o survey.Overview
	if err := json.Unmarshal([]byte(said), &o); err != nil {
		return err
	}
	unready := func(m survey.Member) bool { return !m.Ready }
	n := len(w.everyNode())
	if len(o.VIPs) != 1 || o.VIPs[0].Node != lab.NodeName(w.holder(w.everyNode()...)) || len(o.VIPs[0].Voters) != n || len(o.Pods) != pods ||
		len(o.Gateways) != n || len(o.Agents) != n || slices.ContainsFunc(slices.Concat(o.Gateways, o.Agents), unready) || len(o.Problems) > 0 {
		return fmt.Errorf("status says\n%s", said)
	}
	return nil
}

func (w *world) doctor(args ...string) (doctor.Report, error) {
	said, err := w.API.Kubectl(w.ctx, "", append([]string{"sallyport", "doctor", "-o", "json"}, args...)...)
	return lab.Diagnosis([]byte(said), err)
}

// missed awaits that doctor names both programs of a node that is gone.
func (w *world) missed(j int) {
	w.t.Helper()
	w.await(func() error {
		r, err := w.doctor("--timeout", "3s")
		for _, program := range []string{"gateway", "agent"} {
			if err == nil && !slices.ContainsFunc(r.Silent, func(s doctor.Silent) bool { return s.Program == program && s.Where == lab.NodeName(j) }) {
				err = fmt.Errorf("doctor does not miss the %s of n%d: %+v", program, j, r)
			}
		}
		return err
	})
}

// traced walks the way of a pod's packet, on which nothing is wrong.
func (w *world) traced(p pod, to string) error {
	said, err := w.API.Kubectl(w.ctx, "", "sallyport", "trace", p.name, to, "-o", "json")
	var r trace.Report
	if parsed := json.Unmarshal([]byte(said), &r); parsed != nil || err != nil || r.FirstWrong != 0 || !r.Complete {
		return fmt.Errorf("trace of %s to %s: %w: %s", p.name, to, errors.Join(err, parsed), said)
	}
	return nil
}

// paged opens the status page of the holder's gateway as its reader does, and closes it.
func (w *world) paged(pods int) error {
	node := lab.NodeName(w.holder(w.everyNode()...))
	cmd := w.API.Shell(w.API.Tool("kubectl"), "sallyport", "dashboard", "--kubeconfig", w.API.Kubeconfig, "--gateway", node)
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	// Reading an event, not the whole stream of them.
	looked := func() error {
		url, err := bufio.NewReader(out).ReadString('\n')
		if err != nil {
			return fmt.Errorf("it prints no URL: %w", err)
		}
		browser := &http.Client{Transport: &http.Transport{DialContext: w.API.Dial, DisableKeepAlives: true}}
		resp, err := browser.Get(strings.TrimSpace(url) + "events")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		line, err := bufio.NewReader(resp.Body).ReadString('\n')
		if err != nil {
			return err
		}
		var message struct{ View statuspage.View }
		if err := json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &message); err != nil {
			return fmt.Errorf("%q: %w", line, err)
		}
		v := message.View
		if v.Node != node || len(v.VIPs) != 1 || !v.VIPs[0].Held || len(v.Routes.First) != 1 || v.Routes.First[0].Pods != pods || v.Routes.First[0].Bytes == 0 {
			return fmt.Errorf("the page of %s shows %s", node, line)
		}
		return nil
	}()
	err = errors.Join(looked, cmd.Process.Signal(syscall.SIGINT), cmd.Wait())
	if err != nil {
		return fmt.Errorf("kubectl sallyport dashboard --gateway %s: %w: %s", node, err, said.String())
	}
	return nil
}

// scraped looks from outside of the nodes, as a Prometheus does: metrics are for everybody, and
// what names pods for who has the token.
func (w *world) scraped() error {
	held := regexp.MustCompile(`(?m)^sallyport_vip_held\{.*\} (\d)$`)
	sum := 0
	for _, j := range w.everyNode() {
		url := fmt.Sprintf("http://%s:9871/", w.Lab.NodeIP(j))
		code, body, err := w.Lab.Fetch(w.ctx, cluster.ControlPlane, url+"metrics")
		found := held.FindSubmatch(body)
		if err != nil || code != http.StatusOK || found == nil {
			return fmt.Errorf("metrics of the gateway on n%d: %d, %w:\n%s", j, code, err, body)
		}
		n, _ := strconv.Atoi(string(found[1]))
		sum += n
		for bearer, want := range map[string]int{"": http.StatusUnauthorized, "Bearer " + token: http.StatusOK} {
			req, err := http.NewRequestWithContext(w.ctx, http.MethodGet, url+"status", nil)
			if err != nil {
				return err
			}
			if bearer != "" {
				req.Header.Set("Authorization", bearer)
			}
			if code, body, err := w.Lab.Ask(cluster.ControlPlane, req); err != nil || code != want {
				return fmt.Errorf("status of the gateway on n%d, asked with %q: %d, %w, want %d: %s", j, bearer, code, err, want, body)
			}
		}
	}
	if sum != 1 {
		return fmt.Errorf("%d gateways say that they hold the VIP, want one", sum)
	}
	return nil
}
