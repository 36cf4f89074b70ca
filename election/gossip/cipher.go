package gossip

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"

	"github.com/hashicorp/memberlist"
)

// The election's heartbeats are frequent, so this package encrypts and decrypts its own messages (frames) itself, in
// memberlist's format, instead of passing them through memberlist.

// The layout of memberlist's datagrams: a label header, the encryption's version, and then the nonce and the encrypted message,
// whose first byte is its type (label.go, security.go and net.go there).
const (
	hasLabel          = 244
	encryptionVersion = 1
	userMessage       = 8
)

// sealedPrefix is the start of every encrypted datagram, up to the nonce.
var sealedPrefix = append(append([]byte{hasLabel, byte(len(label))}, label...), encryptionVersion)

// frameDecrypter decrypts frames on the goroutine that has read them. memberlist would pass each through two more goroutines,
// and expand the key for each.
type frameDecrypter struct {
	keyring *memberlist.Keyring
	deliver func(frame []byte)

	key   []byte // the key from which gcm was made
	gcm   cipher.AEAD
	plain []byte // a reused buffer
}

// tryDeliver decrypts and delivers the datagram, and returns true, if it has a frame encrypted with the primary key. It leaves
// all others to memberlist, unchanged.
func (s *frameDecrypter) tryDeliver(datagram []byte) bool {
	sealed, ok := bytes.CutPrefix(datagram, sealedPrefix)
	if !ok || !s.updateCipher() {
		return false
	}
	plain, err := s.gcm.Open(s.plain[:0], nil, sealed, []byte(label))
	if err != nil || len(plain) == 0 || plain[0] != userMessage {
		return false
	}
	s.plain = plain
	s.deliver(plain[1:])
	return true
}

// updateCipher updates gcm if the primary key has changed, and reports whether there is a valid cipher.
func (s *frameDecrypter) updateCipher() bool {
	if key := s.keyring.GetPrimaryKey(); !bytes.Equal(key, s.key) {
		s.key = key
		s.gcm = newGCM(key)
	}
	return s.gcm != nil
}

// newGCM returns memberlist's cipher for a key, or nil if the key is not valid.
func newGCM(key []byte) (gcm cipher.AEAD) {
	if block, err := aes.NewCipher(key); err == nil {
		gcm, _ = cipher.NewGCMWithRandomNonce(block) // it accepts every AES cipher
	}
	return gcm
}

// seal encrypts a frame into the datagram that memberlist would send for it. memberlist would expand the key and encrypt the
// frame again for each receiver.
func seal(gcm cipher.AEAD, f frame) []byte {
	size := frameOverhead(f.name, f.addr) + len(f.payload)
	plain := f.append(append(make([]byte, 0, 1+size), userMessage))
	return gcm.Seal(append(make([]byte, 0, datagramOverhead+size), sealedPrefix...), nil, plain, []byte(label))
}
