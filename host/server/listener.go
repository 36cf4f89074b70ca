package server

import (
	"net"

	"github.com/sallyport/sallyport/internal/semaphore"
)

const (
	// MostConnections limits a listener's concurrent connections from other hosts.
	MostConnections = 1024
	// MostOfOneAddress limits those from one address, so that some remain for other hosts.
	MostOfOneAddress = 128
)

// limitedListener immediately closes connections above these limits. It does not count connections from this host,
// because the kubelet's probes must always get through.
type limitedListener struct {
	net.Listener
	slots *semaphore.Semaphore
}

func limitConnections(l net.Listener) net.Listener {
	return limitedListener{l, semaphore.New(MostConnections, MostOfOneAddress)}
}

// Accept implements net.Listener.
func (s limitedListener) Accept() (net.Conn, error) {
	for {
		conn, err := s.Listener.Accept()
		if err != nil {
			return nil, err
		}
		from, ok := conn.RemoteAddr().(*net.TCPAddr)
		if !ok || from.IP.IsLoopback() || from.IP.Equal(conn.LocalAddr().(*net.TCPAddr).IP) {
			return conn, nil
		}
		if release := s.slots.Acquire(from.AddrPort().Addr()); release != nil {
			return &countedConn{Conn: conn, release: release}, nil
		}
		conn.Close()
	}
}

type countedConn struct {
	net.Conn
	release func()
}

func (c *countedConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}
