package lab

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
)

// Ports of a proxy in a pod.
const (
	ProxyPort = 3128
	proxyHTTP = "127.0.0.1:9874"
)

// Proxy is `sallyport proxy` in a pod.
type Proxy struct {
	Addr netip.AddrPort // where clients find it
	Log  string         // what it says, records included
	Pid  int

	lab  *Lab
	pod  string
	done chan struct{} // closed when it has ended
}

// StartProxy starts one for the route and its users. Further arguments come last on its command line.
func (l *Lab) StartProxy(pod, route string, users map[string]string, args ...string) (*Proxy, error) {
	p, err := l.Pod(pod)
	if err != nil {
		return nil, err
	}
	folder := filepath.Join(l.Options.Dir, "proxy-"+pod)
	secret := filepath.Join(folder, "users")
	if err := os.MkdirAll(secret, 0o755); err != nil {
		return nil, err
	}
	for name, password := range users {
		if err := os.WriteFile(filepath.Join(secret, name), []byte(password), 0o600); err != nil {
			return nil, err
		}
	}
	proxy := &Proxy{Addr: netip.AddrPortFrom(p.Addr, ProxyPort), Log: filepath.Join(l.logDir(), "proxy-"+pod+".log"), lab: l, pod: pod, done: make(chan struct{})}
	out, err := os.OpenFile(proxy.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	line := slices.Concat(l.confine("proxy"), []string{l.Options.Binary, "proxy", "--route", route, "--source", "dir:" + l.Manifests.Dir,
		"--state-dir", folder, "--users", secret, "--http", proxyHTTP}, args)
	cmd := p.ns.Command(line[0], line[1:]...)
	cmd.Stdout, cmd.Stderr = out, out
	if err := l.spawn(cmd); err != nil {
		return nil, fmt.Errorf("start a proxy in %s: %w", pod, err)
	}
	proxy.Pid = cmd.Process.Pid
	go func() {
		_ = cmd.Wait()
		close(proxy.done)
	}()
	l.onClose(func() error {
		_ = cmd.Process.Kill()
		<-proxy.done
		return nil
	})
	return proxy, nil
}

// Ready is an error until it has read its route.
func (p *Proxy) Ready() error {
	code, body, err := p.lab.Fetch(context.Background(), p.pod, "http://"+proxyHTTP+"/readyz")
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("the proxy in %s is not ready: %s", p.pod, body)
	}
	return err
}

// ServeAt has a pod answer as the partner does, at an address that it has besides its own.
func (l *Lab) ServeAt(pod string, addr netip.Addr) (*Partner, error) {
	p, err := l.Pod(pod)
	if err != nil {
		return nil, err
	}
	server := newPartner(p.ns, nil)
	l.onClose(func() error { server.close(); return nil })
	return server, server.serve(0, addr)
}
