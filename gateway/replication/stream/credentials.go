// Package stream carries the replicated conntrack entries (package flows) between gateways, over TLS. Each end proves that it
// has a gossip key, the secret that the gateways share for their membership protocol.
package stream

import (
	"crypto"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"sync"
	"time"
)

// Credentials turns the gossip keys into TLS credentials. A certificate's private key is derived from a gossip key, so only
// those who have the gossip key can get it. TLS 1.3 with a pinned certificate at each end thus proves the key in both
// directions, and also provides forward secrecy and replay protection.
type Credentials struct {
	mu       sync.Mutex
	own      tls.Certificate
	accepted []ed25519.PublicKey
	changed  chan struct{}
}

// hkdfInfo separates the derived key from every other use of the same secret.
const hkdfInfo = "sallyport flows stream, version 1"

// NewCredentials takes keys as gossip.LoadKeys returns them. This end presents the certificate of the first key, and accepts
// that of any of the keys.
func NewCredentials(keys [][]byte) (*Credentials, error) {
	r := &Credentials{}
	return r, r.Set(keys)
}

// Set replaces the keys at run time. Existing streams end, and the standbys reconnect.
func (r *Credentials) Set(keys [][]byte) error {
	if len(keys) == 0 {
		return errors.New("change the replication keys: no key is given")
	}
	var accepted []ed25519.PublicKey
	var own tls.Certificate
	for i, key := range keys {
		seed, err := hkdf.Key(sha256.New, key, nil, hkdfInfo, ed25519.SeedSize)
		if err != nil {
			return fmt.Errorf("derive a replication key: %w", err)
		}
		private := ed25519.NewKeyFromSeed(seed)
		public := private.Public().(ed25519.PublicKey)
		accepted = append(accepted, public)
		if i > 0 {
			continue
		}
		// Peers check only the certificate's key. Signing with ed25519 needs no randomness.
		template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)}
		der, err := x509.CreateCertificate(nil, template, template, public, private)
		if err != nil {
			return fmt.Errorf("create the replication certificate: %w", err)
		}
		own = tls.Certificate{Certificate: [][]byte{der}, PrivateKey: crypto.PrivateKey(private)}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.own, r.accepted = own, accepted
	if r.changed != nil {
		close(r.changed)
	}
	r.changed = make(chan struct{})
	return nil
}

// current returns the TLS configuration for either end, and a channel that is closed when the keys change.
func (r *Credentials) current() (*tls.Config, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	accepted := r.accepted
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{r.own},
		ClientAuth:             tls.RequireAnyClientCert,
		SessionTicketsDisabled: true,
		// There is no certificate authority, and names mean nothing. VerifyConnection checks the key instead, on both
		// ends.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 1 {
				for _, key := range accepted {
					if key.Equal(s.PeerCertificates[0].PublicKey) {
						return nil
					}
				}
			}
			return errWrongKey
		},
	}, r.changed
}

var errWrongKey = errors.New("the other end has another gossip key: give all gateways the same --gossip-key-file")
