package lab

import "net/netip"

// ServeOn makes a host answer as the partner does, at addresses that it has.
func (l *Lab) ServeOn(host string, addrs ...netip.Addr) error {
	ns, err := l.Namespace(host)
	if err != nil {
		return err
	}
	server := newPartner(ns, nil)
	l.onClose(func() error { server.close(); return nil })
	return server.serve(0, addrs...)
}
