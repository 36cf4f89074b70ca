package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// openHost is a host outside that admits everybody, so that no gateway is between what is measured.
var openHost = netip.MustParseAddr("192.0.2.77")

// crowd is a lab in which nothing runs but the server: it sends as many bytes as the first 8 of a
// connection say, and then echoes.
func crowd(t testing.TB) *lab.Lab {
	t.Helper()
	l := lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spe"), Binary: binary, IPv4Only: true, Nodes: 1, GatewayNodes: []int{1}})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(l.AddHost("server", openHost))
	must(l.Manifests.WriteRoute("payments", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 192.0.2.77/32}]}"))
	ns, err := l.Namespace("server")
	must(err)
	var listener net.Listener
	must(ns.Do(func() (err error) {
		listener, err = net.Listen("tcp", netip.AddrPortFrom(openHost, lab.TCPPort).String())
		return err
	}))
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				var size int64
				if _, err := fmt.Fscanf(conn, "%d\n", &size); err != nil {
					return
				}
				piece := make([]byte, 256<<10)
				for left := size; left > 0; left -= int64(len(piece)) {
					if _, err := conn.Write(piece[:min(left, int64(len(piece)))]); err != nil {
						return
					}
				}
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	return l
}

// opened is a tunnel to the server by the proxy at the address.
func opened(l *lab.Lab, proxy netip.AddrPort) (tunnelled, error) {
	conn, err := l.Dial(unselected(1), proxy, await.Limit)
	if err != nil {
		return tunnelled{}, err
	}
	t, err := connect(conn, netip.AddrPortFrom(openHost, lab.TCPPort))
	if err != nil {
		conn.Close()
	}
	return t, err
}

// memory is what a process has had at most, in bytes.
func memory(t testing.TB, pid int) int {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	found := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(text)
	if err != nil || found == nil {
		t.Fatalf("read the memory of %d: %v", pid, err)
	}
	kib, _ := strconv.Atoi(string(found[1]))
	return kib << 10
}

func TestManyIdleTunnelsTakeLittleMemory(t *testing.T) {
	t.Parallel()
	l := crowd(t)
	p, err := l.StartProxy(selected(1), "payments", map[string]string{"legacy": "secret"})
	if err != nil {
		t.Fatal(err)
	}
	await.Until(t, p.Ready)
	before := memory(t, p.Pid)
	const tunnels, most = 2000, 64 << 20
	var all [tunnels]tunnelled
	var clients sync.WaitGroup
	for first := range 20 {
		clients.Go(func() {
			for i := first; i < tunnels; i += 20 {
				conn, err := opened(l, p.Addr)
				if err != nil {
					t.Errorf("tunnel %d: %v", i, err)
					return
				}
				all[i] = conn
				_, _ = fmt.Fprintln(conn, 0)
				if err := conn.echoes("something"); err != nil {
					t.Errorf("tunnel %d: %v", i, err)
				}
			}
		})
	}
	clients.Wait()
	took := memory(t, p.Pid)
	t.Logf("%d tunnels: %.1f MB, %.1f of them before the first", tunnels, float64(took)/1e6, float64(before)/1e6)
	if took > most {
		t.Errorf("%d tunnels take %d bytes, more than %d", tunnels, took, most)
	}
	for _, conn := range all {
		if conn.TCPConn != nil {
			conn.Close()
		}
	}
}

const squidConf = `
http_port %s
http_access allow all
cache deny all
access_log stdio:%[2]s/access.log
cache_log %[2]s/cache.log
pid_filename none
shutdown_lifetime 0 seconds
`

// BenchmarkProxyBesideSquid has one proxy after the other do the same, again and again: other work on the machine
// then falls on both. Squid is Debian's, and asks for no password.
func BenchmarkProxyBesideSquid(b *testing.B) {
	if _, err := exec.LookPath("squid"); err != nil {
		b.Skip("squid is not installed: apt-get install squid")
	}
	l := crowd(b)
	pod, err := l.Pod(selected(1))
	if err != nil {
		b.Fatal(err)
	}
	ours, err := l.StartProxy(selected(1), "payments", map[string]string{"legacy": "secret"})
	if err != nil {
		b.Fatal(err)
	}
	await.Until(b, ours.Ready)
	dir, squid := b.TempDir(), netip.AddrPortFrom(pod.Addr, 3129)
	for _, d := range []string{dir, filepath.Dir(dir)} { // it runs as a user of its own
		if err := os.Chmod(d, 0o777); err != nil {
			b.Fatal(err)
		}
	}
	conf := filepath.Join(dir, "squid.conf")
	if err := os.WriteFile(conf, fmt.Appendf(nil, squidConf, squid, dir), 0o644); err != nil {
		b.Fatal(err)
	}
	ns, err := l.Namespace(selected(1))
	if err != nil {
		b.Fatal(err)
	}
	program := ns.Command("squid", "-N", "-f", conf)
	if err := program.Start(); err != nil {
		b.Fatal(err)
	}
	defer func() { _ = program.Process.Kill(); _ = program.Wait() }()
	proxies := []netip.AddrPort{ours.Addr, squid}
	if err := lab.Await(time.Minute, func() error {
		conn, err := opened(l, squid)
		if err == nil {
			conn.Close()
		}
		return err
	}); err != nil {
		text, _ := os.ReadFile(filepath.Join(dir, "cache.log"))
		b.Fatalf("squid: %v: %s", err, text)
	}
	const size, rounds, connections = 128 << 20, 15, 1000
	var seconds, latencies [2][]float64
	for b.Loop() {
		for range rounds {
			for i, proxy := range proxies {
				took, err := fetch(l, proxy, size)
				if err != nil {
					b.Fatal(err)
				}
				seconds[i] = append(seconds[i], took.Seconds())
			}
		}
		for range connections {
			for i, proxy := range proxies {
				took, err := fetch(l, proxy, 1)
				if err != nil {
					b.Fatal(err)
				}
				latencies[i] = append(latencies[i], took.Seconds())
			}
		}
	}
	median := func(all []float64) float64 { slices.Sort(all); return all[len(all)/2] }
	b.ReportMetric(size/median(seconds[0])/1e6, "MB/s")
	b.ReportMetric(size/median(seconds[1])/1e6, "squid-MB/s")
	b.ReportMetric(median(seconds[1])/median(seconds[0]), "throughput-ratio")
	b.ReportMetric(median(latencies[0])*1e6, "µs")
	b.ReportMetric(median(latencies[1])*1e6, "squid-µs")
	b.ReportMetric(median(latencies[0])/median(latencies[1]), "latency-ratio")
	b.ReportMetric(0, "ns/op")
}

// fetch opens a tunnel and takes so many bytes by it.
func fetch(l *lab.Lab, proxy netip.AddrPort, size int64) (time.Duration, error) {
	began := time.Now()
	conn, err := opened(l, proxy)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if _, err := fmt.Fprintln(conn, size); err != nil {
		return 0, err
	}
	n, err := io.CopyN(io.Discard, conn.in, size)
	if err == nil && n != size {
		err = errors.New("it is too short")
	}
	return time.Since(began), err
}
