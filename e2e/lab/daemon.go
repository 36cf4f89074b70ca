package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// StartDaemon starts a program other than Sallyport's gateway or agent on a host. It ends with the lab, and with a
// power cut of its node.
func (l *Lab) StartDaemon(host, name string, line ...string) (*Program, error) {
	m, err := l.machine(host)
	if err != nil {
		return nil, err
	}
	p := &Program{Role: Role(name), Log: filepath.Join(l.logDir(), name+"-"+host+".log"), done: make(chan struct{})}
	for j := 1; j <= l.Options.Nodes; j++ {
		if host == NodeName(j) {
			p.Node = j
		}
	}
	out, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("start %s on %s: %w", name, host, err)
	}
	defer out.Close()
	cmd := m.Command(line[0], line[1:]...)
	cmd.Stdout, cmd.Stderr = out, out
	if err := l.spawn(cmd); err != nil {
		return nil, fmt.Errorf("start %s on %s: %w", name, host, err)
	}
	p.Pid = cmd.Process.Pid
	go func() {
		p.err = cmd.Wait()
		close(p.done)
	}()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.daemons = append(l.daemons, p)
	return p, nil
}

// Daemons returns those that run on node j.
func (l *Lab) Daemons(j int) []*Program {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.daemons), func(p *Program) bool { return p.Node != j || !p.Alive() })
}
