package sockops

import (
	"errors"
	"fmt"
	"math/bits"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/steer"
)

//go:generate go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-19 -target bpfel,bpfeb -no-global-types retry retry.c -- -mcpu=v3 -Wall -Werror -idirafter /usr/include/x86_64-linux-gnu

// Waits are the retransmission timeouts to set. 0 leaves the kernel's.
type Waits struct {
	SYN     time.Duration // before the second SYN
	Request time.Duration // at least, before unacknowledged data is sent again
}

const (
	defaultSYNWait = time.Second            // TCP_TIMEOUT_INIT, include/net/tcp.h; RFC 6298 section 2
	defaultMinRTO  = 200 * time.Millisecond // TCP_RTO_MIN
)

// bounds limit the waits. With a shorter SYN wait, every connection to a partner on another continent would send two
// SYNs. The minimum RTO must be two jiffies or more, and a jiffy lasts up to 10 ms. The upper bounds are the kernel's
// defaults.
var bounds = []struct {
	flag              string
	of                func(Waits) time.Duration
	shortest, longest time.Duration
}{
	{"--syn-retry", func(w Waits) time.Duration { return w.SYN }, 50 * time.Millisecond, defaultSYNWait},
	{"--request-retry", func(w Waits) time.Duration { return w.Request }, 20 * time.Millisecond, defaultMinRTO},
}

// Counts are the numbers of steered connections that the program has handled since it was attached.
type Counts struct {
	ShorterSYNWait uint64 // got the shorter SYN wait
	LowerMinRTO    uint64 // got the lower minimum RTO
	Refused        uint64 // the kernel refused a setting
}

// Check returns an error for each wait that is out of bounds.
func (w Waits) Check() error {
	var errs []error
	for _, b := range bounds {
		if d := b.of(w); d != 0 && (d < b.shortest || d > b.longest) {
			errs = append(errs, fmt.Errorf("%s %v: choose between %v and %v, or 0 for none", b.flag, d, b.shortest, b.longest))
		}
	}
	return errors.Join(errs...)
}

// Program is the BPF program, attached to a cgroup.
type Program struct {
	kernel retryObjects
	link   link.Link
}

// Attach attaches the program to a cgroup and its descendants. It affects no connection until Apply is called.
func Attach(cgroup string, waits Waits) (*Program, error) {
	if err := waits.Check(); err != nil {
		return nil, err
	}
	path, err := cgroup2Root(cgroup)
	if err != nil {
		return nil, err
	}
	var p Program
	if err := p.load(waits); err != nil {
		return nil, explain(err)
	}
	p.link, err = link.AttachCgroup(link.CgroupOptions{Path: path, Attach: ebpf.AttachCGroupSockOps, Program: p.kernel.SallySynRetry})
	if err != nil {
		return nil, errors.Join(explain(fmt.Errorf("attach a BPF program to %s: %w", path, err)), p.kernel.Close())
	}
	return &p, nil
}

func (p *Program) load(waits Waits) error {
	ticks, err := jiffies(waits.SYN)
	if err != nil {
		return err
	}
	spec, err := loadRetry()
	if err == nil {
		err = errors.Join(
			spec.Variables[retryVarFirstWait].Set(ticks),
			spec.Variables[retryVarMoreRetries].Set(moreRetries(waits.SYN)),
			spec.Variables[retryVarLeastWait].Set(uint32(waits.Request.Microseconds())),
		)
	}
	if err == nil {
		err = spec.LoadAndAssign(&p.kernel, nil)
	}
	if err != nil {
		return fmt.Errorf("load a BPF program: %w", err)
	}
	return nil
}

// jiffies converts d to kernel ticks, rounding up. The resolution of the coarse clock is one tick.
func jiffies(d time.Duration) (uint32, error) {
	var tick unix.Timespec
	if err := unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &tick); err != nil {
		return 0, fmt.Errorf("ask for the length of the kernel's tick: %w", err)
	}
	return uint32((d.Nanoseconds() + tick.Nano() - 1) / tick.Nano()), nil
}

// moreRetries returns how many extra SYNs make up for a shorter first wait. The wait still doubles each time, so with
// them a connection keeps trying for about as long as it would have.
func moreRetries(first time.Duration) int32 {
	if first == 0 {
		return 0
	}
	return int32(bits.Len64(uint64((defaultSYNWait - 1) / first)))
}

// Apply sets the pods and destinations whose connections the program affects.
func (p *Program) Apply(r steer.Retries) error { return p.kernel.apply(r) }

// Counts returns the counts since the program was attached.
func (p *Program) Counts() (c Counts, _ error) {
	err := errors.Join(p.kernel.Sooner.Get(&c.ShorterSYNWait), p.kernel.Asking.Get(&c.LowerMinRTO), p.kernel.Refused.Get(&c.Refused))
	if err != nil {
		return c, fmt.Errorf("read a counter of connections: %w", err)
	}
	return c, nil
}

// Close detaches the program.
func (p *Program) Close() error { return errors.Join(p.link.Close(), p.kernel.Close()) }
