package mover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/vip"
)

// runTimeout is how long one run of the program may take.
const runTimeout = 20 * time.Second

// program runs the mover: the external command in --mover, which checks or changes where the cloud delivers a VIP.
type program struct {
	command  []string
	node     string
	stateDir string // "": none
	timeout  time.Duration
	environ  []string
	redact   func(string) string // removes the credentials in environ from the program's output
	slots    *slots              // limits how many runs go on at once
}

func newProgram(command []string, node string, environ []string) *program {
	// The gateway's own settings are of no use to the program.
	environ = slices.DeleteFunc(slices.Clone(environ), func(v string) bool { return strings.HasPrefix(v, "SALLYPORT_") })
	return &program{
		command: command, node: node, timeout: runTimeout, environ: environ, redact: redactor(environ), slots: newSlots(),
	}
}

// run runs the mover with one verb, check or move. The string says why the run failed, or else has its warnings, in one line
// without credentials.
func (p *program) run(ctx context.Context, v vip.VIP, verb vip.Verb) (vip.Answer, string) {
	free, err := p.slots.take(ctx, v.Addr)
	if err != nil {
		return vip.Failed, err.Error()
	}
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	// If this run times out, the VIP's next run uses one of the slots for slow runs, so that it does not hold up other VIPs.
	defer func() { free(errors.Is(ctx.Err(), context.DeadlineExceeded)) }()
	var out output
	cmd := exec.CommandContext(ctx, p.command[0], append(slices.Clone(p.command[1:]), string(verb))...)
	// v.Source() is the address that this host SNATs to, and v.Outside() is the interface towards the partners.
	cmd.Env = append(slices.Clone(p.environ), "VIP="+v.Addr.String(), "VIP_SOURCE="+v.Source().String(), "VIP_INTERFACE="+v.Outside(), "VIP_NODE="+p.node)
	if p.stateDir != "" && os.MkdirAll(p.stateDir, 0o700) == nil { // the gateway reports a --state-dir that it cannot write
		cmd.Env = append(cmd.Env, "VIP_STATE_DIR="+p.stateDir)
	}
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	cmd.WaitDelay = time.Second // a process that has left the group may keep the pipe open
	// The program inherits the priority of the thread that starts it, and gets Pdeathsig when that thread ends. So a thread of
	// ordinary priority starts it, and also waits for it.
	priority.Ordinary(func() { err = runGroup(cmd) })

	answer := vip.Failed
	switch code := cmd.ProcessState.ExitCode(); {
	case code == 0:
		return vip.Yes, out.warnings(p.redact)
	case code == vip.ExitElsewhere && verb == vip.Check:
		return vip.Elsewhere, out.warnings(p.redact)
	case code == vip.ExitUnsafe:
		answer = vip.Unsafe
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		err = fmt.Errorf("killed after %v", p.timeout)
	}
	if text := out.line(p.redact); text != "" {
		return answer, fmt.Sprintf("%s (%v)", text, err)
	}
	return answer, err.Error()
}

// runGroup runs the command, and then kills its children: a script's curl must not outlive the lease.
func runGroup(cmd *exec.Cmd) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	// Leave the process unreaped until the signal is sent, so that the group's ID cannot be reused.
	for errors.Is(unix.Waitid(unix.P_PID, cmd.Process.Pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR) {
	}
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	return cmd.Wait()
}

// CheckCommand returns an error if the value of --mover, split into words, names no program that can be run.
func CheckCommand(command []string) error {
	if len(command) == 0 {
		return nil
	}
	if _, err := exec.LookPath(command[0]); err != nil {
		if cause := errors.Unwrap(err); cause != nil {
			err = cause
		}
		return fmt.Errorf("--mover %s: %w: give an executable file by its path, or by a name in PATH (%s)",
			command[0], err, os.Getenv("PATH"))
	}
	return nil
}
