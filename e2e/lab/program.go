package lab

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
)

// Role is which of the two programs.
type Role string

// The programs.
const (
	Gateway Role = "gateway"
	Agent   Role = "agent"
)

// Ports of the programs' HTTP servers, on each node's loopback.
const (
	GatewayHTTP = "127.0.0.1:9871"
	AgentHTTP   = "127.0.0.1:9872"
)

type programKey struct {
	role Role
	node int
}

func (k programKey) String() string { return fmt.Sprintf("%s-%s", k.role, NodeName(k.node)) }

// Program is a process on a node.
type Program struct {
	Role Role
	Node int
	Pid  int
	Log  string // its output, also of earlier runs

	line []string      // its command line
	done chan struct{} // closed when it has ended; nil when another process started it
	err  error         // how it ended
}

// Start starts a program on node j, with the chart's capabilities. Further arguments come last on its command line.
func (l *Lab) Start(role Role, j int, args ...string) (*Program, error) {
	return l.start(role, j, append(l.confine(string(role)), l.Options.Binary), args)
}

// StartMistyped starts a program on node j with a text replaced in its usual arguments.
func (l *Lab) StartMistyped(role Role, j int, right, wrong string) (*Program, error) {
	key := programKey{role, j}
	line := append(l.confine(string(role)), l.Options.Binary)
	for _, arg := range l.arguments(key) {
		line = append(line, strings.ReplaceAll(arg, right, wrong))
	}
	return l.run(key, line)
}

// start appends the role's arguments to a command line that ends with the sallyport binary. Each program before the
// binary must exec the next one, so that the process ID stays the same.
func (l *Lab) start(role Role, j int, command, args []string) (*Program, error) {
	key := programKey{role, j}
	if l.Options.Binary == "" {
		return nil, fmt.Errorf("start %s: the lab was given no binary", key)
	}
	if slices.Contains(args, "--source") || slices.Contains(l.Options.AgentArgs, "--source") {
		l.Manifests.selection.includeAll()
	}
	return l.run(key, slices.Concat(command, l.arguments(key), args))
}

func (l *Lab) run(key programKey, line []string) (*Program, error) {
	node, err := l.machine(NodeName(key.node))
	if err != nil {
		return nil, err
	}
	if p, err := l.Program(key.role, key.node); err == nil && p.Alive() {
		return nil, fmt.Errorf("start %s: it runs as pid %d", key, p.Pid)
	}
	p := &Program{Role: key.role, Node: key.node, Log: filepath.Join(l.logDir(), key.String()+".log"), line: line, done: make(chan struct{})}
	out, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", key, err)
	}
	defer out.Close()
	cmd := node.Command(line[0], line[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.Env = out, out, slices.Concat(os.Environ(), l.spreadEnv(), l.outsideEnv(), l.ciliumEnv(key.node), l.Options.Env)
	if slices.Contains(line, InheritedCgroup) {
		cgroup, err := l.openCgroup()
		if err != nil {
			return nil, fmt.Errorf("start %s: %w", key, err)
		}
		defer cgroup.Close()
		cmd.ExtraFiles = []*os.File{cgroup}
	}
	if key.role == Gateway && l.Options.Starvable {
		if err := l.Starvable(cmd, l.Options.Binary); err != nil {
			return nil, fmt.Errorf("start %s: %w", key, err)
		}
	}
	if err := l.spawn(cmd); err != nil {
		return nil, fmt.Errorf("start %s: %w", key, err)
	}
	p.Pid = cmd.Process.Pid
	go func() {
		p.err = cmd.Wait()
		close(p.done)
	}()
	l.mu.Lock()
	l.programs[key] = p
	l.mu.Unlock()
	l.Options.Log.Info("program started", "program", key.String(), "pid", p.Pid)
	return p, os.WriteFile(filepath.Join(l.runDir(), key.String()), []byte(strconv.Itoa(p.Pid)), 0o644)
}

func (l *Lab) arguments(key programKey) []string {
	o := l.Options
	args := []string{string(key.role), "--node-name", NodeName(key.node), "--node-ip", l.endOf(key.node).String(),
		"--source", "dir:" + l.Manifests.Dir, "--state-dir", l.StateDir(key.role, key.node)}
	if key.role == Gateway || o.TwoNetworks || o.hasTenantNet() || o.Cloud != nil || len(o.VIPZones) > 0 || len(o.Blocks) > 0 {
		for _, v := range o.VIPs {
			args = append(args, "--vip", l.VIPFlag(v)+l.blockOptions(v))
		}
	}
	http := map[Role]string{Agent: AgentHTTP, Gateway: GatewayHTTP}[key.role]
	if o.ExposeHTTP {
		http, args = strings.TrimPrefix(http, "127.0.0.1"), append(args, "--http-token-file", l.TokenFile())
	}
	var peers []string
	for _, j := range o.GatewayNodes {
		peers = append(peers, l.endOf(j).String())
	}
	if key.role == Agent {
		if o.Cloud != nil {
			args = append(args, "--join", strings.Join(peers, ","))
		}
		return slices.Concat(args, []string{"--http", http}, o.AgentArgs)
	}
	if o.Cloud != nil {
		args = append(args, "--mover", cmp.Or(o.Cloud.Mover, l.moverPath()))
	}
	return slices.Concat(args, []string{"--http", http, "--replicas", strconv.Itoa(len(peers)),
		"--join", strings.Join(peers, ","), "--gossip-key-file", l.gossipKeyFile(), "--node-ports", "30000-32767"}, o.GatewayArgs)
}

// spreadEnv returns Options.Spread as variables, because releases without spreading would reject the flags.
func (l *Lab) spreadEnv() []string {
	if l.Options.Spread == 0 {
		return []string{"SALLYPORT_SPREAD=false"}
	}
	return []string{"SALLYPORT_SPREAD_DELAY=" + l.Options.Spread.String()}
}

// endOf is the tunnel end that node j's programs are given.
func (l *Lab) endOf(j int) netip.Addr {
	if l.Options.IPv6Only {
		return Twin(l.NodeIP(j))
	}
	return l.NodeIP(j)
}

// StartGateway starts node j's gateway replica.
func (l *Lab) StartGateway(j int, args ...string) (*Program, error) {
	return l.Start(Gateway, j, args...)
}

// StartAgent starts node j's agent.
func (l *Lab) StartAgent(j int, args ...string) (*Program, error) { return l.Start(Agent, j, args...) }

// StartAll starts every gateway and every agent.
func (l *Lab) StartAll() error {
	for _, j := range l.Options.GatewayNodes {
		if _, err := l.StartGateway(j); err != nil {
			return err
		}
	}
	for _, j := range l.ClusterNodes() {
		if _, err := l.StartAgent(j); err != nil {
			return err
		}
	}
	return nil
}

// Program gives a program that was started, whether it still runs or not.
func (l *Lab) Program(role Role, j int) (*Program, error) {
	key := programKey{role, j}
	l.mu.Lock()
	p := l.programs[key]
	l.mu.Unlock()
	if p != nil {
		return p, nil
	}
	// In a lab of another process, its number is in the lab's folder, and believed
	// only while it lives in the node's namespace.
	text, err := os.ReadFile(filepath.Join(l.runDir(), key.String()))
	if err != nil {
		return nil, fmt.Errorf("%s was not started", key)
	}
	pid, err := strconv.Atoi(string(text))
	if err != nil {
		return nil, fmt.Errorf("read pid of %s: %w", key, err)
	}
	pids, err := netns.Pids(l.fullName(NodeName(j)))
	if err != nil {
		return nil, err
	}
	if !slices.Contains(pids, pid) {
		return nil, fmt.Errorf("%s does not run", key)
	}
	return &Program{Role: role, Node: j, Pid: pid, Log: filepath.Join(l.logDir(), key.String()+".log")}, nil
}

// Alive says whether the process exists, stopped ones included.
func (p *Program) Alive() bool {
	if p.done == nil {
		return unix.Kill(p.Pid, 0) == nil
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Done is closed when a program started by this process has ended.
func (p *Program) Done() <-chan struct{} { return p.done }

// Signal sends a signal.
func (p *Program) Signal(sig syscall.Signal) error {
	if !p.Alive() {
		return fmt.Errorf("signal %s to %s: it has ended", sig, programKey{p.Role, p.Node})
	}
	if err := unix.Kill(p.Pid, sig); err != nil {
		return fmt.Errorf("signal %s to %s: %w", sig, programKey{p.Role, p.Node}, err)
	}
	return nil
}

// Kill sends SIGKILL and waits for the end.
func (p *Program) Kill() error {
	if err := p.Signal(unix.SIGKILL); err != nil {
		return err
	}
	p.wait()
	return nil
}

// Stop sends SIGTERM and gives how the program ended: nil is exit code 0.
func (p *Program) Stop() error {
	if err := p.Signal(unix.SIGTERM); err != nil {
		return err
	}
	p.wait()
	if p.err != nil {
		return fmt.Errorf("%s ended: %w", programKey{p.Role, p.Node}, p.err)
	}
	return nil
}

// Pause stops the process where it is (SIGSTOP), and returns when it stands still: a thread on another
// processor may answer for a moment yet.
func (p *Program) Pause() error {
	if err := p.Signal(unix.SIGSTOP); err != nil {
		return err
	}
	for p.Alive() && !p.stands() {
		time.Sleep(100 * time.Microsecond) // the kernel tells a parent when the first thread stops, and others nothing
	}
	return nil
}

// stands reports whether each thread is stopped (proc_pid_stat(5)).
func (p *Program) stands() bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.Pid))
	return !slices.ContainsFunc(threads, func(file string) bool {
		text, err := os.ReadFile(file)
		_, state, _ := strings.Cut(string(text), ") ")
		return err == nil && !strings.HasPrefix(state, "T")
	})
}

// Continue lets a paused process go on.
func (p *Program) Continue() error { return p.Signal(unix.SIGCONT) }

func (p *Program) wait() {
	for p.Alive() {
		select {
		case <-p.done:
		case <-time.After(5 * time.Millisecond): // for a process that is not our child
		}
	}
}

// killPrograms kills all programs of the nodes given, of every node when none is.
func (l *Lab) killPrograms(nodes ...int) error {
	var live []*Program
	for j := 1; j <= l.Options.Nodes; j++ {
		if len(nodes) > 0 && !slices.Contains(nodes, j) {
			continue
		}
		live = append(live, l.Daemons(j)...)
		for _, role := range []Role{Gateway, Agent} {
			if p, err := l.Program(role, j); err == nil && p.Alive() {
				live = append(live, p)
			}
		}
	}
	var errs []error
	for _, p := range live { // all at once, then wait
		if err := p.Signal(unix.SIGKILL); err != nil && p.Alive() {
			errs = append(errs, err)
		}
	}
	for _, p := range live {
		p.wait()
	}
	return errors.Join(errs...)
}

// LogTails is the end of every program's log.
func (l *Lab) LogTails(lines int) string {
	var b strings.Builder
	logs, _ := filepath.Glob(filepath.Join(l.logDir(), "*.log"))
	for _, path := range logs {
		text, err := os.ReadFile(path)
		if err != nil {
			continue
		}
		all := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
		fmt.Fprintf(&b, "--- %s\n%s\n", filepath.Base(path), strings.Join(all[max(0, len(all)-lines):], "\n"))
	}
	return b.String()
}

// spawner starts processes from one thread that lives as long as the lab: their
// parent-death signal fires when the thread that made them ends (prctl(2)), and
// threads that enter namespaces are thrown away all the time.
type spawner struct {
	work chan func()
	once sync.Once
}

func newSpawner() *spawner {
	s := &spawner{work: make(chan func())}
	go func() {
		runtime.LockOSThread()
		for f := range s.work {
			f()
		}
	}()
	return s
}

func (s *spawner) close() { s.once.Do(func() { close(s.work) }) }

// spawn starts a program that ends with this process, however it ends; from an
// attached lab it is to outlive the process, and gets a session of its own.
func (l *Lab) spawn(cmd *exec.Cmd) error {
	if l.spawner == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		return cmd.Start()
	}
	// A group of its own keeps the terminal's Ctrl-C from it: the lab decides.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: !l.Options.FairCPU, Setsid: l.Options.FairCPU, Pdeathsig: syscall.SIGKILL}
	result := make(chan error, 1)
	l.spawner.work <- func() { result <- cmd.Start() }
	return <-result
}
