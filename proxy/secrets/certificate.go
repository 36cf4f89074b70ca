package secrets

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"path/filepath"
)

// Certificate is the proxy's TLS server certificate. It follows changes of its files.
type Certificate struct{ cache *cache[tls.Certificate] }

// OpenCertificate loads tls.crt and tls.key from a directory, such as a mounted Secret of type kubernetes.io/tls.
func OpenCertificate(dir string, log *slog.Logger) (*Certificate, error) {
	c, err := newCache(dir, func(dir string) (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"))
		if err != nil {
			return nil, fmt.Errorf("read the certificate: %w: give a directory with tls.crt and tls.key", err)
		}
		return &pair, nil
	}, log)
	if err != nil {
		return nil, err
	}
	return &Certificate{c}, nil
}

// TLS returns a server configuration that presents the current certificate.
func (c *Certificate) TLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.cache.get(), nil },
	}
}
