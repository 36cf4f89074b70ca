package cluster

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"
)

// Expired returns a service account's token as this server would have issued it for an hour, two hours ago. The API
// issues no token for less than ten minutes.
func (a *APIServer) Expired(token string) (string, error) {
	header, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	claims, claimsErr := base64.RawURLEncoding.DecodeString(payload)
	text, err := os.ReadFile(a.ca.file("sa.key"))
	if err := errors.Join(claimsErr, err); err != nil {
		return "", err
	}
	for claim, age := range map[string]time.Duration{"iat": 2 * time.Hour, "nbf": 2 * time.Hour, "exp": time.Hour} {
		claims = regexp.MustCompile(`"`+claim+`":\d+`).ReplaceAll(claims, fmt.Appendf(nil, "%q:%d", claim, time.Now().Add(-age).Unix()))
	}
	block, _ := pem.Decode(text)
	key, err := x509.ParseECPrivateKey(block.Bytes)
	if err != nil {
		return "", err
	}
	signed := header + "." + base64.RawURLEncoding.EncodeToString(claims)
	sum := sha256.Sum256([]byte(signed))
	r, s, err := ecdsa.Sign(rand.Reader, key, sum[:])
	if err != nil {
		return "", err
	}
	signature := append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...) // RFC 7518, section 3.4
	return signed + "." + base64.RawURLEncoding.EncodeToString(signature), nil
}
