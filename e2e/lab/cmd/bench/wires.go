package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	transferBytes = 64 << 20
	wiresTarget   = 0.93 // ratio to hand-made
)

// wired is a lab with wires. The gateway's NIC has a NAPI thread, which does all the kernel's work from the NIC to the NIC.
type wired struct {
	*world
	napi    int       // the thread's PID
	perByte [2]trials // CPU time for uploads and for downloads
}

// wires measures the CPU time that the gateway's kernel needs for a byte, over links that segment and merge by GRO.
func (b *bench) wires(ctx context.Context) (string, error) {
	if accountsSoftirqs() {
		return "", errors.New("this kernel leaves softirqs out of a thread's CPU time: use one without CONFIG_IRQ_TIME_ACCOUNTING")
	}
	ways := slices.DeleteFunc(b.ways(), func(v way) bool {
		return !b.wants(v.name) || !slices.Contains([]string{handMade, idle, "slow", handMade6, "six", "beside"}, v.name)
	})
	labs := map[string]*wired{}
	for _, v := range ways {
		v.options.Wires = true
		v.options.Nodes = 2
		v.options.GatewayNodes = []int{1}
		w, err := b.up(v.suffix, v.options)
		if err != nil {
			return "", err
		}
		defer w.Close()
		napi, err := w.startNAPIThread()
		if err := errors.Join(err, v.make(w)); err != nil {
			return "", fmt.Errorf("%s: %w\n%s", v.title, err, w.LogTails(10))
		}
		labs[v.name] = &wired{world: w, napi: napi}
	}
	for n := range b.trials {
		for i := range ways {
			v := ways[(i+n)%len(ways)]
			if err := errors.Join(ctx.Err(), labs[v.name].uploadAndDownload()); err != nil {
				return "", fmt.Errorf("round %d of %s: %w", n+1, v.title, err)
			}
		}
		progress("wires %d/%d", n+1, b.trials)
	}
	return wiresText(ways, labs), nil
}

// startNAPIThread gives the gateway's NIC its thread, and returns the thread's PID.
func (w *world) startNAPIThread() (int, error) {
	node, err := w.Namespace(lab.NodeName(1))
	if err != nil {
		return 0, err
	}
	before := napiThreads()
	if out, err := node.Command("sh", "-c", "echo 1 >/sys/class/net/eth0/threaded").CombinedOutput(); err != nil {
		return 0, fmt.Errorf("start a NAPI thread: %w: %s", err, out)
	}
	started := slices.DeleteFunc(napiThreads(), func(pid int) bool { return slices.Contains(before, pid) })
	if len(started) != 1 {
		return 0, fmt.Errorf("found %d new NAPI threads instead of one: run bench in the host's PID namespace", len(started))
	}
	return started[0], nil
}

func napiThreads() (pids []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, file := range files {
		if name, _ := os.ReadFile(file); strings.HasPrefix(string(name), "napi/eth0") { // a process may have ended
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			pids = append(pids, pid)
		}
	}
	return pids
}

func (w *wired) uploadAndDownload() error {
	partner, err := w.Namespace(lab.PartnerHost)
	if err != nil {
		return err
	}
	var listener *net.TCPListener
	at := w.partnerPort(pathPort)
	if err := partner.Do(func() (err error) { listener, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at)); return err }); err != nil {
		return err
	}
	defer listener.Close()
	client, err := w.Dial(pod(2), at, patience)
	if err != nil {
		return err
	}
	defer client.Close()
	_ = listener.SetDeadline(time.Now().Add(patience))
	server, err := listener.AcceptTCP()
	if err != nil {
		return err
	}
	defer server.Close()
	for i, ends := range [][2]*net.TCPConn{{client, server}, {server, client}} {
		before := processTime(w.napi)
		if err := transfer(ends[0], ends[1]); err != nil {
			return err
		}
		w.perByte[i] = append(w.perByte[i], (processTime(w.napi)-before)/transferBytes)
	}
	return nil
}

func transfer(from, to *net.TCPConn) error {
	if err := errors.Join(controlled(from, cubic), to.SetReadDeadline(time.Now().Add(patience))); err != nil {
		return err
	}
	go func() { _, _ = from.Write(make([]byte, transferBytes)) }() // the reader notices a failure
	_, err := io.CopyN(io.Discard, to, transferBytes)
	return err
}

func wiresText(ways []way, labs map[string]*wired) string {
	rows := [][]string{{"gateway's CPU time, ns per byte, and to hand-made", "upload", "download"}}
	for _, v := range ways {
		row := []string{v.title}
		for i, cost := range labs[v.name].perByte {
			text := fmt.Sprintf("%.2f", 1e9*cost.median())
			if base := labs[v.base()]; base != nil && v.name != v.base() {
				ratios := cost.against(base.perByte[i])
				text += "; " + ratios.inRange()
				if v.aimed {
					verdict(rows[0][i+1]+", "+v.title+", against hand-made", ratios.median(), wiresTarget, ratios.quantile(.25) <= wiresTarget, "%.2f")
				}
			}
			row = append(row, text)
		}
		rows = append(rows, row)
	}
	return table(rows)
}
