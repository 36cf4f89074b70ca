package mover

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/vip"
)

var anchored = vip.VIP{Addr: netip.MustParseAddr("198.51.100.10"), Routed: true, Uplink: "eth1", Cloud: true, Anchor: netip.MustParseAddr("10.0.255.7")}

func script(text string, environ ...string) *program {
	return newProgram([]string{"sh", "-c", text, "mover"}, "n1", append(environ, "PATH="+os.Getenv("PATH")))
}

func TestTheContract(t *testing.T) {
	for _, c := range []struct {
		script string
		verb   vip.Verb
		answer vip.Answer
		text   string
	}{
		{"echo fine", vip.Check, vip.Yes, ""},
		{"echo fine; echo warning: a route >&2; exit 3", vip.Check, vip.Elsewhere, "a route"},
		{"echo warning: Bearer from-a-file", vip.Move, vip.Yes, "Bearer [redacted]"},
		{"exit 3", vip.Check, vip.Elsewhere, ""},
		{"exit 3", vip.Move, vip.Failed, "exit status 3"},
		{"echo NAT gateway >&2; exit 78", vip.Check, vip.Unsafe, "NAT gateway (exit status 78)"},
		{"echo $1 $VIP $VIP_SOURCE $VIP_INTERFACE $VIP_NODE $SALLYPORT_VIP; exit 1", vip.Move, vip.Failed, "move 198.51.100.10 10.0.255.7 eth1 n1 (exit status 1)"},
		{`printf 'a\n\033[2Jb'; kill -9 $$`, vip.Check, vip.Failed, `a \x1b[2Jb (signal: killed)`},
		{"yes | head -c 5000000; exit 1", vip.Check, vip.Failed, strings.Repeat("y ", maxShown)[:maxShown-3] + "... (exit status 1)"},
	} {
		if answer, text := script(c.script, "SALLYPORT_VIP=x").run(t.Context(), anchored, c.verb); answer != c.answer || text != c.text {
			t.Errorf("%s: %s, %q; want %s, %q", c.script, answer, text, c.answer, c.text)
		}
	}
	missing := []string{filepath.Join(t.TempDir(), "missing")}
	if answer, text := newProgram(missing, "n1", nil).run(t.Context(), anchored, vip.Check); answer != vip.Failed || !strings.Contains(text, "no such file") {
		t.Errorf("a missing program: %s, %q", answer, text)
	}
	if CheckCommand(missing) == nil || CheckCommand([]string{"sh"}) != nil {
		t.Error("CheckCommand does not tell a missing program from sh")
	}
}

func TestTheProgramHasADirectoryForItsFiles(t *testing.T) {
	dir := t.TempDir()
	cfg := Config{Command: []string{"sh", "-c", `: > "${VIP_STATE_DIR:?}/ids"`}, StateDir: dir}
	m := NewSet(cfg, []vip.VIP{anchored}, slog.New(slog.DiscardHandler))[anchored.Addr]
	_, text := m.call(t.Context(), anchored, vip.Check)
	if _, err := os.Stat(filepath.Join(dir, "gateway-mover", "ids")); err != nil {
		t.Errorf("%v: %s", err, text)
	}
}

func TestCredentialsAreRemovedFromTheOutput(t *testing.T) {
	for says, want := range map[string]string{
		`echo "token $any_name refused in $AWS_REGION"`:            "token $any_name refused in eu-central-1",
		`echo another-secret`:                                      "$marked",
		`echo "$PEM" | tail -1`:                                    "$PEM",
		`echo "> authorization: Basic bWFkZTp1cA=="; echo 401`:     "> authorization: [redacted] 401",
		`echo "curl -H 'X: Bearer from-a-file' https://u:pw@h/v1"`: "curl -H 'X: Bearer [redacted]' https://[redacted]h/v1",
		`echo eyJtYWRl.dXA.c2ln AKIAMADEUPMADEUP0000`:              "[redacted] [redacted]",
		`echo dop_v1_` + strings.Repeat("0f", 32):                  "[redacted]",
		`head -c 65530 /dev/zero | tr '\0' ' '; echo $any_name`:    "...",
	} {
		p := script(says+"; exit 1", "any_name=made-up-secret\n", "marked=\ufeffanother-secret", "short=made-up-", "AWS_REGION=eu-central-1", "PEM=first line\nsecond line")
		if _, text := p.run(t.Context(), anchored, vip.Check); strings.Join(strings.Fields(text), " ") != want+" (exit status 1)" {
			t.Errorf("%s: %q, want %q", says, text, want)
		}
	}
}

// pipe returns the path of a named pipe, and a function that waits for a line on it. What that returns waits until
// every process that has the pipe open is dead.
func pipe(t *testing.T) (string, func() func()) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	return path, func() func() {
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		r := bufio.NewReader(f)
		r.ReadString('\n')
		return func() { io.Copy(io.Discard, r); f.Close() }
	}
}

func TestTheProgramAndItsChildrenAreKilled(t *testing.T) {
	path, started := pipe(t)
	ctx, cancel := context.WithCancel(t.Context())
	go script(fmt.Sprintf("(echo; exec sleep 3600) >%s & wait", path)).run(ctx, anchored, vip.Move)
	dead := started()
	cancel()
	dead()

	p := script("sleep 3600")
	p.timeout = 50 * time.Millisecond
	if answer, text := p.run(t.Context(), anchored, vip.Move); answer != vip.Failed || text != "killed after 50ms" {
		t.Errorf("%s, %q", answer, text)
	}
}

func TestTheProgramDiesWithTheGateway(t *testing.T) {
	if path := os.Getenv("MOVER_TEST_PIPE"); path != "" {
		script(fmt.Sprintf("exec >%s; echo; exec sleep 3600", path)).run(t.Context(), anchored, vip.Move)
		return
	}
	path, started := pipe(t)
	gateway := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	gateway.Env = append(os.Environ(), "MOVER_TEST_PIPE="+path)
	if err := gateway.Start(); err != nil {
		t.Fatal(err)
	}
	dead := started()
	gateway.Process.Kill()
	gateway.Wait()
	dead()
}

func TestTheProgramDoesNotInheritTheGatewaysPriority(t *testing.T) {
	if os.Getenv("MOVER_TEST_NICE") != "" {
		_, text := script("nice; exit 1").run(t.Context(), anchored, vip.Check)
		fmt.Println("nice", text)
		return
	}
	if unix.Geteuid() != 0 {
		t.Skip("needs root")
	}
	gateway := exec.Command("nice", "-n", "5", os.Args[0], "-test.run=^"+t.Name()+"$")
	gateway.Env = append(os.Environ(), "MOVER_TEST_NICE=1")
	if out, err := gateway.Output(); err != nil || !strings.HasPrefix(string(out), "nice 0 ") {
		t.Errorf("%s, %v", out, err)
	}
}
