package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

// tracking makes a node track all connections, as kube-proxy's NAT rules do. The rule matches no packet.
const tracking = `table inet tracking { chain c { type nat hook postrouting priority srcnat; oifname "none" masquerade; }; }`

// onlyWantedEvents leaves a node the events of new connections if an agent subscribes to them, and otherwise none.
const onlyWantedEvents = `if grep -qE '^\S+ +12 +\S+ +00000001 ' /proc/net/netlink
then nft 'table inet tracking { chain events { type nat hook prerouting priority -150; ct event set new; }; }'
else sysctl net.netfilter.nf_conntrack_events=0
fi`

// asSeparateHosts removes two differences between a lab and a cluster. Every node of a cluster tracks connections. And
// a kernel builds conntrack events only if a program listens, but in a lab one listener is enough for all namespaces.
func (w *world) asSeparateHosts() error {
	var errs []error
	for j := 1; j <= w.Options.Nodes; j++ {
		_, err := w.Exec(lab.NodeName(j), "nft", tracking)
		if _, none := w.Program(lab.Gateway, j); none != nil && err == nil {
			_, err = w.Exec(lab.NodeName(j), "sh", "-c", onlyWantedEvents)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func clock(id int32) float64 {
	var t unix.Timespec
	_ = unix.ClockGettime(id, &t) // 0 for a process that has ended, whose connections then fail
	return float64(t.Nano()) / 1e9
}

// threadTime returns the calling thread's CPU time in seconds. It includes the softirqs that carry the thread's
// packets, unless the kernel has CONFIG_IRQ_TIME_ACCOUNTING.
func threadTime() float64 { return clock(unix.CLOCK_THREAD_CPUTIME_ID) }

// processTime returns a process's CPU time in seconds (clock_getcpuclockid(3)).
func processTime(pid int) float64 { return clock(int32(^pid<<3 | 2)) }

var errSoftirqsApart = errors.New("this kernel leaves softirqs out of a thread's CPU time: use one without CONFIG_IRQ_TIME_ACCOUNTING")

// accountsSoftirqs reports whether the kernel keeps the time of interrupts out of threadTime. Only then does
// /proc/pressure have a file for them.
func accountsSoftirqs() bool {
	_, err := os.Stat("/proc/pressure/irq")
	return err == nil
}

// sumOf adds up a numeric field of the files in a directory of a process, such as "task/*/status".
func sumOf(pid int, pattern, field string) (sum int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/%s", pid, pattern))
	for _, file := range files {
		text, _ := os.ReadFile(file) // the thread may have ended, or the file may be closed
		if _, rest, has := strings.Cut(string(text), "\n"+field+":"); has {
			n, _ := strconv.Atoi(strings.Fields(rest)[0])
			sum += n
		}
	}
	return sum
}
