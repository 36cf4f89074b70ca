package fastpath

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/host/fastpath/tcx"
	"github.com/sallyport/sallyport/host/status"
)

// counting are programs by whose first counter so many packets went; each error is what became of one connection.
type counting struct {
	packets uint64
	errs    chan error
}

func (c counting) OffloadNext() error {
	err, open := <-c.errs
	if !open {
		return os.ErrClosed
	}
	return err
}

func (c counting) Counts(counter int) (out, in tcx.Count, err error) {
	if counter == 0 {
		out.Packets, in.Packets = c.packets, 1
	}
	return out, in, nil
}
func (c counting) Crowded() bool                     { return false }
func (c counting) Flows() (int, error)               { return 7, nil }
func (c counting) SlowPackets() (uint64, error)      { return c.packets, nil }
func (c counting) SlowInterfaces() map[string]string { return map[string]string{"eth0": "of others"} }
func (c counting) Close() error                      { close(c.errs); return nil }

func TestCountsOutliveThePrograms(t *testing.T) {
	l := New("n1", On, slog.New(slog.DiscardHandler))
	defer l.Detach()
	for i, packets := range []uint64{5, 30} {
		if err := l.Replace(func() (Programs, error) { return counting{packets, make(chan error)}, nil }); err != nil {
			t.Fatal(err)
		}
		for _, route := range []uint16{uint16(i), 9} { // another has the first counter each time
			if _, ok := l.Counter(route); !ok {
				t.Fatal("no counter is free")
			}
		}
	}
	var s status.Status
	counts := l.Describe(&s)
	if counts[0].Out.Packets != 5 || counts[1].Out.Packets != 30 || counts[9].Out.Packets != 0 {
		t.Errorf("by route: %v", counts)
	}
	others := []status.SlowTraffic{{Where: "eth0", Why: "of others"}}
	if p := *s.FastPath; !reflect.DeepEqual(p, status.FastPath{On: true, Flows: 7, PacketsOut: 35, PacketsIn: 2, Share: 37. / 72, SlowTraffic: others}) || len(s.Problems) > 0 {
		t.Errorf("%+v, %v", p, s.Problems)
	}
	l.Detach()
	l.Describe(&s)
	if p := *s.FastPath; !reflect.DeepEqual(p, status.FastPath{PacketsOut: 35, PacketsIn: 2, Share: 37. / 72}) {
		t.Errorf("closed: %+v", p)
	}
}

func TestWhatKeepsConnectionsOnTheSlowPathIsNamed(t *testing.T) {
	l := New("n1", On, slog.New(slog.DiscardHandler))
	defer l.Detach()
	became := make(chan error)
	if err := l.Replace(func() (Programs, error) { return counting{errs: became}, nil }); err != nil {
		t.Fatal(err)
	}
	named := func() string {
		var s status.Status
		l.Describe(&s)
		text := ""
		for _, p := range s.Problems {
			text += p.String()
		}
		return text
	}
	became <- errors.New("no room")
	for !strings.Contains(named(), "Node n1: --fast-path: no room; until then") {
		runtime.Gosched() // it is noted soon
	}
	became <- fs.ErrNotExist // the connection has ended, which is no problem
	for named() != "" {
		runtime.Gosched()
	}
	l.SetError(errors.New("no device"))
	if p := named(); !strings.Contains(p, "no device") || l.Works() {
		t.Errorf("problem %q, works %t", p, l.Works())
	}
}

// What auto cannot do is told, and is no problem.
func TestAutoHasNoProblems(t *testing.T) {
	l := New("n1", Auto, slog.New(slog.DiscardHandler))
	l.SetError(errors.New("no rights"))
	var s status.Status
	l.Describe(&s)
	if want := []status.SlowTraffic{{Where: "all connections", Why: "no rights"}}; len(s.Problems) > 0 || !reflect.DeepEqual(s.FastPath.SlowTraffic, want) {
		t.Errorf("%+v, %v, want %v", s.FastPath, s.Problems, want)
	}
}

// The words of a release that had no auto mean the same.
func TestModesAreRead(t *testing.T) {
	for text, want := range map[string]Mode{"auto": Auto, "true": On, "1": On, "false": Off, "F": Off, "yes": "", "": ""} {
		var m Mode
		if err := m.Set(text); m != want || (err == nil) != (want != "") {
			t.Errorf("%q is %q, %v, want %q", text, m, err, want)
		}
	}
}

// late takes a counter in an OffloadNext that Close interrupts.
type late struct {
	counting
	loop *Loop
}

func (p late) OffloadNext() error {
	err := p.counting.OffloadNext()
	p.loop.Counter(1)
	return err
}

func TestClosedProgramsAreNotAskedForCounts(t *testing.T) {
	l := New("n1", On, slog.New(slog.DiscardHandler))
	if err := l.Replace(func() (Programs, error) { return late{counting{errs: make(chan error)}, l}, nil }); err != nil {
		t.Fatal(err)
	}
	l.Detach()
	if counts := l.Describe(&status.Status{}); len(counts) > 0 {
		t.Errorf("counts of no programs: %v", counts)
	}
}
