package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

// spin keeps the processors busy for a time, or until it is told to stop. It calls place with the loops' processes before they begin.
func spin(n int, d time.Duration, place func(pids []int) error) (stop func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the program itself: %w", err)
	}
	var running []*exec.Cmd
	stop = func() {
		for _, c := range running {
			_ = c.Process.Kill()
		}
		for _, c := range running {
			_ = c.Wait()
		}
	}
	// The loops begin when this pipe closes. Otherwise the first ones would delay the start of the others.
	gate, open, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer gate.Close()
	defer open.Close()
	var pids []int
	for range n {
		c := exec.Command(self, "spin", (d + time.Minute).String())
		c.Stdin = gate
		c.Env = append(os.Environ(), "GOMAXPROCS=1")
		c.SysProcAttr = &unix.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGKILL}
		// The death signal is that of the thread which starts the child.
		if err := startKept(c); err != nil {
			stop()
			return nil, fmt.Errorf("start a busy loop: %w", err)
		}
		running, pids = append(running, c), append(pids, c.Process.Pid)
	}
	if err := place(pids); err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

// startKept starts a child from a thread that lives as long as this process.
func startKept(c *exec.Cmd) error {
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		started <- c.Start()
		select {}
	}()
	return <-started
}

func spinCommand() *cobra.Command {
	return &cobra.Command{
		Use: "spin DURATION", Short: "Keep one processor busy", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			d, err := time.ParseDuration(args[0])
			if err != nil {
				return err
			}
			_, _ = io.Copy(io.Discard, os.Stdin)
			for end := time.Now().Add(d); time.Now().Before(end); {
			}
			return nil
		},
	}
}
