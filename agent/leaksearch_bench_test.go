package agent

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/leaks"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/processor"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/host/hosttest"
	"github.com/sallyport/sallyport/tunnel"
)

// BenchmarkLeakSearch searches a real conntrack table. All its entries belong to 250 selected pods with 250 routes.
func BenchmarkLeakSearch(b *testing.B) {
	marks := tunnel.DefaultConfig().Marks
	snap := large()
	snap.Pods = snap.Pods[:250]
	plan, _ := cluster.Build(snap, nil)
	for _, c := range []struct {
		name    string
		entries int
		mark    uint32
	}{{"empty", 0, 0}, {"250000 steered", 250_000, marks.Value(1)}, {"250000 to other destinations", 250_000, 0}} {
		b.Run(c.name, func(b *testing.B) {
			ns := hosttest.Host(b, "spl", netip.MustParsePrefix("172.16.0.1/16"))
			if err := ns.Do(func() error { return track(snap.Pods, c.entries, c.mark) }); err != nil {
				b.Fatal(err)
			}
			l := &leakSearch{Detector: leaks.New(leaks.Config{}), marks: marks, log: slog.New(slog.DiscardHandler)}
			l.Follow(leaks.View{Snapshot: snap, Plan: plan, Live: true, Applied: true}, time.Now())
			b.ReportAllocs()
			before := processor.Used(b)
			for b.Loop() {
				if err := ns.Do(func() error { return l.run(conntrack.Mark{}, nil) }); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64((processor.Used(b)-before).Microseconds())/1e3/float64(b.N), "cpu-ms/op")
		})
	}
}

func track(pods []cluster.Pod, count int, mark uint32) error {
	entries := make([]conntrack.Entry, count)
	for i := range entries {
		t := conntrack.Tuple{
			Protocol: unix.IPPROTO_TCP, Src: pods[i%len(pods)].Addrs[0], SrcPort: uint16(1024 + i/len(pods)),
			Dst: netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}), DstPort: 443,
		}
		entries[i] = conntrack.Entry{
			Original: t, Reply: t.Inverse(), Mark: mark, Timeout: time.Hour, Status: conntrack.SeenReply | conntrack.Assured, TCPState: conntrack.TCPEstablished,
		}
	}
	w, err := conntrack.NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	return w.Add(entries)
}
