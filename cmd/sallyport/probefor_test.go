package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sallyport/sallyport/cmd/sallyport/reflector"
)

// probeFor returns the output and the error of a short watch. Its limits allow for a busy machine.
func probeFor(out io.Writer, to, flags string) string {
	cmd := probeCommand()
	var said strings.Builder
	cmd.SetOut(io.MultiWriter(out, &said))
	cmd.SetErr(io.Discard)
	cmd.SilenceUsage = true
	cmd.SetArgs(append(strings.Fields("--for=200ms --max-gap=2m --max-loss=100 "+flags), to))
	err := cmd.Execute()
	return fmt.Sprintf("%s%v", &said, err)
}

func startReflect(ctx context.Context, t *testing.T) string {
	t.Helper()
	reflector, err := reflector.Listen("127.0.0.1:0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go reflector.Run(ctx)
	return reflector.Addr().String()
}

func TestProbeForEndsWithAVerdict(t *testing.T) {
	to := startReflect(t.Context(), t)
	for flags, want := range map[string]string{
		"--expect=127.0.0.1":  "\nPASS\n<nil>",
		"--expect=192.0.2.10": "\nFAIL: the server saw the wrong source 127.0.0.1\n" + errAlreadyPrinted.Error(),
		"-o json":             `"kept":{"broken":false,"longestGapSeconds":`,
		"--udp":               "\nUDP flow: longest gap",
		"--for=0s":            "--for: give a duration",
		"--max-gap=-1s":       "--max-gap -1s: give",
		"--max-loss=NaN":      "--max-loss NaN: give",
		"-o yaml":             "choose text or json",
		"--echo-url=x":        "cannot use --echo-url",
	} {
		if got := probeFor(io.Discard, to, flags); !strings.Contains(got, want) {
			t.Errorf("probe %s ends with %q, want %q", flags, got, want)
		}
	}
	if got := probeFor(io.Discard, to+"/udp", ""); !strings.Contains(got, "give a TCP port") {
		t.Errorf("a UDP port gives %q", got)
	}
}

func TestProbeForFailsIfOnlyTheUDPFlowDoes(t *testing.T) {
	for want, answer := range map[string]func(n int) string{
		"the UDP flow got no reply":        func(int) string { return "" },
		"the server saw its source change": func(n int) string { return fmt.Sprintf("127.0.0.1:%d\n", 1+n) },
		"the wrong source 192.0.2.4":       func(int) string { return "192.0.2.4:1\n" },
	} {
		tcp, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer tcp.Close()
		udp, err := net.ListenPacket("udp", tcp.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer udp.Close()
		go func() {
			for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
				io.WriteString(conn, "127.0.0.1:1\n")
				conn.Close()
			}
		}()
		go func() {
			for n := 0; ; n++ {
				_, from, err := udp.ReadFrom(make([]byte, 100))
				if err != nil {
					return
				}
				if text := answer(n); text != "" {
					udp.WriteTo([]byte(text), from)
				}
			}
		}()
		if got := probeFor(io.Discard, tcp.Addr().String(), "--udp --expect=127.0.0.1 --for=500ms --max-gap=2s"); !strings.Contains(got, "FAIL") || !strings.Contains(got, want) {
			t.Errorf("the probe says %q, want %q", got, want)
		}
	}
}

// tripwire calls a function at each write.
type tripwire func()

func (trip tripwire) Write(p []byte) (int, error) {
	trip()
	return len(p), nil
}

func TestProbeForFailsWhenTheKeptConnectionEnds(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	if got := probeFor(tripwire(stop), startReflect(ctx, t), "--for=2s --max-gap=1s"); !strings.Contains(got, "the kept connection ended") || !strings.Contains(got, "FAIL") {
		t.Errorf("the server has stopped, and the probe says %q", got)
	}
}

func TestProbeForSaysWhatItCouldNotCheck(t *testing.T) {
	for _, c := range []struct{ greeting, flags, want string }{
		{"SSH-2.0-partner\r\n", "", "PASS: did not check the source address, gaps, and whether established connections survive"},
		{"SSH-2.0-partner\r\n", "--expect=127.0.0.1", "did not say which address it saw"},
		{"host is blocked", "", `FAIL: cannot connect: the server closed the connection at once, after it sent "host is blocked"`},
		{"421 not you\r\n", "", "FAIL: cannot connect: the server closed the connection at once"},
		{"127.0.0.1:1\n", "--expect=127.0.0.1", "PASS: did not check whether established connections survive"}, // a server that closes at once
	} {
		server, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		isPartner := strings.HasPrefix(c.greeting, "SSH")
		var received, connections atomic.Int64
		var serving sync.WaitGroup
		serving.Go(func() {
			for conn, err := server.Accept(); err == nil; conn, err = server.Accept() {
				connections.Add(1)
				io.WriteString(conn, c.greeting)
				if isPartner {
					n, _ := io.Copy(io.Discard, conn)
					received.Add(n)
				}
				conn.Close()
			}
		})
		got := probeFor(io.Discard, server.Addr().String(), c.flags)
		server.Close()
		serving.Wait()
		if n := connections.Load(); n != 1 && !reflector.ParseSource(c.greeting).IsValid() {
			t.Errorf("a server that says %q got %d connections, want one", c.greeting, n)
		}
		if !strings.Contains(got, c.want) || received.Load() > 0 {
			t.Errorf("a server that says %q got %d bytes, and the probe says %q, want %q", c.greeting, received.Load(), got, c.want)
		}
	}
}
