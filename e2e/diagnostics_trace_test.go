package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/trace"
)

// traceable has ports and an exception.
const traceable = `
vip: 192.0.2.10
namespaceSelector: {}
destinations:
- cidr: 203.0.113.0/24
  except: [203.0.113.7/32]
  ports: [{protocol: TCP, port: 8443}, {protocol: TCP, port: 9873}]
`

// tracer asks by the command, from the host of one of the nodes.
type tracer struct {
	*world
	http string
}

func newTracer(t *testing.T, o lab.Options) *tracer {
	w := tracerFor(t, o, families[:1])
	w.must(w.Manifests.WriteRoute("payments", traceable))
	return w
}

// tracerFor has a route with a VIP of each of the sides.
func tracerFor(t *testing.T, o lab.Options, sides []side) *tracer {
	// The programs answer on every address, for one command to ask all; and with one
	// gateway no load of the machine moves the VIP while it is looked at.
	o.Nodes, o.GatewayNodes = 2, []int{1}
	o.GatewayArgs, o.ExposeHTTP = append(o.GatewayArgs, "--timing", election.ForTests), true
	// No everyday lab: beside its policy of DROP, doctor tells of a lost packet for five minutes.
	w := &tracer{world: startPlain(t, o, sides)}
	var all []string
	for j := 1; j <= w.Options.Nodes; j++ {
		all = append(all, w.NodeIP(j).String()+":9872")
	}
	for _, j := range w.Options.GatewayNodes {
		all = append(all, w.NodeIP(j).String()+":9871")
	}
	w.http = strings.Join(all, ",")
	return w
}

func (w *tracer) trace(pod, to string, args ...string) (trace.Report, error) {
	return w.traced(append([]string{pod + ".default", to}, args...)...)
}

// traced runs the command, whose exit status must be as its report says.
func (w *tracer) traced(args ...string) (trace.Report, error) {
	ns, err := w.Namespace("n1")
	if err != nil {
		return trace.Report{}, err
	}
	out, err := ns.Command(binary, append([]string{"trace", "-o", "json", "--timeout", "1m", "--http-token-file", w.TokenFile(), "--http", w.http}, args...)...).Output()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return trace.Report{}, err
	}
	var r trace.Report
	if err := json.Unmarshal(out, &r); err != nil {
		return r, fmt.Errorf("trace %s printed %q: %w", strings.Join(args, " "), out, err)
	}
	status, want := 0, 0
	if exit != nil {
		status = exit.ExitCode()
	}
	switch {
	case r.FirstWrong > 0:
		want = 1
	case !r.Complete:
		want = 2
	}
	if status != want {
		return r, fmt.Errorf("exit status %d, want %d for %+v", status, want, r)
	}
	return r, nil
}

// well demands a path on which nothing is wrong.
func (w *tracer) well(pod, to string) {
	w.t.Helper()
	w.await(func() error {
		r, err := w.trace(pod, to)
		if err == nil && (r.FirstWrong != 0 || !r.Complete) {
			err = fmt.Errorf("%s", said(r))
		}
		return err
	})
}

// names breaks something, again for as long as it is repaired faster than looked at,
// until trace says that just this is the first that is wrong, with a cure.
func (w *tracer) names(pod, to, step, found string, fault func() error) {
	w.t.Helper()
	w.await(func() error {
		if fault != nil {
			_ = fault() // what is broken already cannot be broken again
		}
		r, err := w.trace(pod, to)
		if err != nil {
			return err
		}
		if r.FirstWrong == 0 {
			return errors.New("nothing is wrong: " + said(r))
		}
		s := r.Steps[r.FirstWrong-1]
		if s.Name != step || !strings.Contains(s.Found, found) || s.Cure == "" {
			return errors.New(said(r))
		}
		return nil
	})
}

func said(r trace.Report) string {
	var b strings.Builder
	for i, s := range r.Steps {
		fmt.Fprintf(&b, "\n%d %s %s@%s: %s (%s)", i+1, s.Verdict, s.Name, s.Where, s.Found, s.Cure)
	}
	return b.String()
}

// doctor runs the command, whose exit status must be as its report says.
func (w *tracer) doctor() (doctor.Report, error) {
	ns, err := w.Namespace("n1")
	if err != nil {
		return doctor.Report{}, err
	}
	return lab.Diagnosis(ns.Command(binary, "doctor", "-o", "json", "--http-token-file", w.TokenFile(), "--http", w.http).Output())
}

// until asks the doctor, after the fault, until the condition holds.
func (w *tracer) until(fault func() error, holds func(doctor.Report) bool) {
	w.t.Helper()
	w.await(func() error {
		if fault != nil {
			_ = fault() // what is there already cannot be made
		}
		r, err := w.doctor()
		if err == nil && !holds(r) {
			err = fmt.Errorf("it says %+v", r)
		}
		return err
	})
}

// A path of each family is well, and the doctor, who probes both, finds nothing.
func TestTraceWalksInBothFamilies(t *testing.T) {
	t.Parallel()
	repeats(t, "TestTraceWalksAcrossHosts")
	w := tracerFor(t, lab.Options{}, families)
	for _, f := range families {
		w.seenEventually(selected(sickNode), f.partner, f.vip)
		w.well(selected(sickNode), netip.AddrPortFrom(f.partner, lab.TCPPort).String())
	}
	w.until(nil, func(r doctor.Report) bool { return !r.Errors() && len(r.Silent) == 0 })
}

func TestTraceNamesTheFirstThingWrong(t *testing.T) {
	t.Parallel()
	w := newTracer(t, lab.Options{})
	const holder, node = wellNode, sickNode
	pod, to := selected(node), "203.0.113.9:8443"
	w.well(pod, to)
	t.Run("decisions", func(t *testing.T) {
		w.names(unselected(node), to, "selection", "no route selects the pod", nil)
		w.names(pod, "203.0.113.7:8443", "destination", "203.0.113.7 is excluded from 203.0.113.0/24", nil)
		w.names(pod, "203.0.113.9:8444", "destination", "port 8444/tcp is not among its ports 8443/tcp, 9873/tcp", nil)
		w.names(pod, "203.0.113.9:8443/udp", "destination", "port 8443/udp is not among", nil)
		w.names(pod, "198.51.100.1:8443", "destination", "198.51.100.1 is in none of its destinations 203.0.113.0/24", nil)
		w.names("nobody", to, "agent's view", "Pod default/nobody is not in the agent's cluster state", nil)
		w.must(w.Manifests.WriteRoute("closed", strings.Replace(traceable, "{}", "{matchLabels: {team: shop}}", 1)))
		w.must(w.Annotate(unselected(node), "closed"))
		w.names(unselected(node), to, "access", "EgressRoute closed does not allow namespace default", nil)
		w.must(w.Annotate(unselected(node), "nowhere"))
		w.names(unselected(node), to, "selection", "lists EgressRoute nowhere, which does not exist", nil)
		w.must(w.Annotate(unselected(node), ""))
		w.must(w.Manifests.Remove("EgressRoute", "", "closed"))
	})

	// Routes are about where packets go: whoever asks about a Service is told of what lies behind it.
	t.Run("a Service", func(t *testing.T) {
		w.proxy(node, "nftables", service{"tcp", publicService, lab.TCPPort, fmt.Sprintf("%s:%d", lab.PublicAddr, lab.TCPPort)})
		to := fmt.Sprintf("%s:%d", publicService, lab.TCPPort)
		w.names(pod, to, "destination", "is in none of its destinations", nil) // nobody has dialled it yet
		w.seenEventually(pod, publicService, theVIP)
		w.well(pod, to)
		r, err := w.trace(pod, to)
		w.must(err)
		if text := said(r); !strings.Contains(text, "matches 203.0.113.9:8443 tcp, the endpoint of Service "+to+" tcp, with VIP 192.0.2.10") {
			t.Errorf("nothing says where the Service leads: %s", text)
		}
	})
	t.Run("probes", func(t *testing.T) { w.probes("203.0.113.9:9873") })
	t.Run("the partner is always called", func(t *testing.T) { w.probesWithEcho(pod, to, "203.0.113.9:9873") })
	t.Run("a hostname as the pod resolves it", func(t *testing.T) { w.probesPinnedName(pod) })
	t.Run("no holder", func(t *testing.T) {
		w.must(w.CutOutside(holder)) // it is asked from its own node
		w.names(selected(holder), to, "holder", "no gateway holds 192.0.2.10: n1 reports: ", nil)
		w.must(w.Heal())
		w.well(pod, to)
	})
	t.Run("a saved view", func(t *testing.T) {
		w.must(w.agent(node).Kill())
		_, err := w.StartAgent(node, "--source", "dir:"+w.Manifests.Dir+"-gone")
		w.must(err)
		w.await(func() error {
			r, err := w.trace(pod, to)
			if err == nil && !slices.ContainsFunc(r.Steps, func(s trace.Step) bool {
				return s.Verdict == trace.Note && s.Name == "agent's view" && strings.Contains(s.Found, "its saved cluster state") && s.Cure != ""
			}) {
				err = errors.New(said(r))
			}
			return err
		})
	})
	t.Run("an agent that does not answer", func(t *testing.T) {
		w.must(w.agent(node).Kill())
		w.until(nil, func(r doctor.Report) bool { return len(r.Silent) == 1 && !r.Errors() }) // exit status 2
	})
}

// probes has trace send packets from pods to the reflector, which is the program itself on the partner's side.
func (w *tracer) probes(to string) {
	w.t.Helper()
	ns, err := w.Namespace(lab.PartnerHost)
	w.must(err)
	reflector := ns.Command(binary, "reflect", "--listen", to)
	w.must(reflector.Start())
	defer func() {
		_ = reflector.Process.Kill()
		_ = reflector.Wait()
	}()
	w.well(selected(sickNode), to)
	w.probed(selected(sickNode), to, "", "probe@outside: the server saw 192.0.2.10, the VIP (")
	w.probed(unselected(sickNode), to, "selection", "probe@outside: the server saw "+w.NodeIP(sickNode).String()+" (")
}

// probed waits until a trace with a probe has the text, and the step is the first that is wrong. "" means that none is.
func (w *tracer) probed(pod, to, step, text string, args ...string) {
	w.t.Helper()
	w.await(func() error {
		r, err := w.trace(pod, to, append([]string{"--probe", "--netns", w.FullName(pod)}, args...)...)
		if err != nil {
			return err
		}
		wrong := ""
		if r.FirstWrong > 0 {
			wrong = r.Steps[r.FirstWrong-1].Name
		}
		if wrong != step || !strings.Contains(said(r), text) {
			return fmt.Errorf("want %q: %s", text, said(r))
		}
		return nil
	})
}

func (w *tracer) probesWithEcho(pod, open, closed string) {
	w.t.Helper()
	echo := fmt.Sprintf("--echo-url=http://%s:%d/", lab.PublicAddr, lab.HTTPPort)
	w.probed(pod, open, "", "saw "+w.NodeIP(sickNode).String()+", which does not count", echo)
	w.must(w.Manifests.WriteRoute("payments", strings.Replace(traceable, "ports: [", fmt.Sprintf("ports: [{protocol: TCP, port: %d}, ", lab.HTTPPort), 1)))
	w.probed(pod, open, "", "the echo service saw 192.0.2.10, the VIP", echo)
	w.probed(pod, closed, "probe", "connection refused", echo)
	w.must(w.Manifests.WriteRoute("payments", traceable))
}

// probesPinnedName gives a process of the pod an /etc/hosts of its own, as a container has.
func (w *tracer) probesPinnedName(pod string) {
	w.t.Helper()
	hosts := filepath.Join(w.t.TempDir(), "hosts")
	w.must(os.WriteFile(hosts, []byte("203.0.113.9 api.bank.example\n203.0.113.7 old.bank.example\n"), 0o644))
	ns, err := w.Namespace(pod)
	w.must(err)
	container := ns.Command("unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && echo && exec cat`, hosts)
	alive, err := container.StdinPipe()
	w.must(err)
	started, err := container.StdoutPipe()
	w.must(err)
	w.must(container.Start())
	defer container.Wait()
	defer alive.Close()
	_, err = started.Read(make([]byte, 1))
	w.must(err)
	netns := fmt.Sprintf("--netns=/proc/%d/ns/net", container.Process.Pid)
	w.probed(pod, "api.bank.example:8443", "", "the server saw 192.0.2.10, the VIP", netns)
	w.probed(pod, "old.bank.example:8443", "destination", "203.0.113.7 is excluded", netns)
}

// wayIn stands for ssh: `ssh … -W ADDRESS:PORT ssh://HOST` connects to what only the host
// itself reaches. With a socket for its input bash would read ~/.bashrc, as under sshd.
const wayIn = `#!/bin/bash
while [ "$1" != -W ]; do shift; done
exec ip netns exec "PREFIX-${3#ssh://}" bash --norc -c 'exec 3<>"/dev/tcp/${0%:*}/${0#*:}" || exit; cat <&3 & cat >&3; wait' "$2"
`

// The programs listen as they are installed, on their hosts' loopback.
func TestTraceWalksAcrossHosts(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried})
	ns, err := w.Namespace("n2")
	w.must(err)
	path := t.TempDir()
	w.must(os.WriteFile(filepath.Join(path, "ssh"), []byte(strings.ReplaceAll(wayIn, "PREFIX", strings.TrimSuffix(ns.Name, "-n2"))), 0o755))
	say := func(want string, args ...string) {
		t.Helper()
		w.await(func() error {
			w.seenEventually(selected(2), partner, theVIP) // trace looks for a connection, and conntrack forgets closed ones
			cmd := ns.Command(binary, args...)
			cmd.Env = append(os.Environ(), "PATH="+path+":"+os.Getenv("PATH"))
			out, _ := cmd.CombinedOutput() // what it says is looked at
			if !strings.Contains(string(out), want) {
				return fmt.Errorf("%s lacks %q: %s", args, want, out)
			}
			return nil
		})
	}
	trace := func(http, want string) {
		t.Helper()
		say(want, "trace", selected(2), partner.String()+":8443", "--timeout", "1m", "--http-token-file", w.TokenFile(), "--http", http)
	}
	trace("127.0.0.1:9872", "14 steps could not be checked")
	trace("127.0.0.1:9872,ssh://n1", "\nNothing is wrong.\n")
	trace("ssh://n1,ssh://n2", "\nNothing is wrong.\n")
	say("gateway on n1", "status", "--http", "ssh://n1")
	for _, p := range []*lab.Program{w.gateway(1), w.agent(2)} {
		log, err := os.ReadFile(p.Log)
		w.must(err)
		if !regexp.MustCompile(`"msg":"starting","command":"sallyport ` + string(p.Role) + `","version":"\w`).Match(log) {
			t.Errorf("the %s's log lacks its version:\n%.500s", p.Role, log)
		}
	}
}

// A standby that stops is not yet missed by the election, whose lease is that of wan.
func TestDoctorNamesAStandbyThatLags(t *testing.T) {
	t.Parallel()
	w := &tracer{world: start(t, lab.Options{Nodes: 3, GatewayArgs: []string{"--timing", election.ForTests}})}
	holder := w.holder()
	standby := others(w.Options.GatewayNodes, holder)[0]
	ns, err := w.Namespace(lab.NodeName(holder))
	w.must(err)
	tr := w.startTraffic(holder)
	ask := func(holds func(doctor.Report) bool) {
		t.Helper()
		w.await(func() error {
			out, err := ns.Command(binary, "doctor", "-o", "json", "--http", lab.GatewayHTTP).Output()
			var r doctor.Report
			if err := json.Unmarshal(out, &r); err != nil {
				return fmt.Errorf("doctor printed %q: %w", out, err)
			}
			if !holds(r) {
				return fmt.Errorf("doctor (%v) says %+v", err, r)
			}
			return nil
		})
	}
	// Whoever holds by then, for a busy machine moves the VIP, is in step with all.
	told := func(r doctor.Report) bool {
		return slices.ContainsFunc(r.Findings, func(f doctor.Finding) bool {
			return f.Check == "replication" && f.Severity == doctor.Warning && f.Object.String() == "VIP 192.0.2.10" && strings.HasPrefix(f.Found, lab.NodeName(standby)+" ") && f.Cure != ""
		})
	}
	ask(func(r doctor.Report) bool { return len(r.Findings) == 0 })
	w.must(w.gateway(standby).Pause())
	ask(told)
	w.must(w.gateway(standby).Continue())
	ask(func(r doctor.Report) bool { return !told(r) })
	w.stop(tr)
}
