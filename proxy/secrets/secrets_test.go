package secrets

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// mount lays a Secret's values as a kubelet does: in a folder of their own, which a link leads to that is
// changed in one step.
func mount(t *testing.T, folder, version string, values map[string]string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.MkdirAll(filepath.Join(folder, version), 0o755))
	for key, value := range values {
		must(os.WriteFile(filepath.Join(folder, version, key), []byte(value), 0o600))
		if _, err := os.Lstat(filepath.Join(folder, key)); err != nil {
			must(os.Symlink(filepath.Join("..data", key), filepath.Join(folder, key)))
		}
	}
	must(os.Symlink(version, filepath.Join(folder, "..next")))
	must(os.Rename(filepath.Join(folder, "..next"), filepath.Join(folder, "..data")))
	links, err := filepath.Glob(filepath.Join(folder, "*"))
	must(err)
	for _, link := range links {
		if _, is := values[filepath.Base(link)]; !is && !strings.HasPrefix(filepath.Base(link), "..") {
			must(os.Remove(link))
		}
	}
}

func TestUsersFollowTheirSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		folder := t.TempDir()
		var log bytes.Buffer
		mount(t, folder, "..1", map[string]string{"shop": "\ufefffirst\r\n", "legacy": "old", "nobody": "", "long": strings.Repeat("a", 2000)})
		users, err := OpenUsers(folder, slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		are := func(name, password string, want bool) {
			t.Helper()
			if users.Verify(name, password) != want {
				t.Errorf("%s with %q: want %v", name, password, want)
			}
		}
		are("shop", "first", true)
		are("legacy", "old", true)
		are("shop", "old", false)
		are("shop", "", false)
		are("nobody", "", false)
		are("", "", false)
		are("..data/shop", "first", false)
		for _, problem := range []string{"nobody", "the password is empty", "long has more than 1 KiB"} {
			if !strings.Contains(log.String(), problem) {
				t.Errorf("the log does not say %q: %s", problem, log.String())
			}
		}
		mount(t, folder, "..2", map[string]string{"shop": "second"})
		time.Sleep(rereadAfter)
		are("shop", "second", true)
		are("shop", "first", false)
		are("legacy", "old", false)
		// An emptied Secret admits nobody, nor does an empty password.
		for version, values := range map[string]map[string]string{"..3": nil, "..4": {"shop": ""}} {
			mount(t, folder, version, values)
			time.Sleep(rereadAfter)
			are("shop", "second", false)
			are("shop", "", false)
			mount(t, folder, version+"again", map[string]string{"shop": "second"})
			time.Sleep(rereadAfter)
			are("shop", "second", true)
		}
		// What cannot be read takes nothing away: while a kubelet is at it, links may lead nowhere.
		if err := os.Remove(filepath.Join(folder, "..data")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(rereadAfter)
		are("shop", "second", true)
		if err := os.RemoveAll(folder); err != nil {
			t.Fatal(err)
		}
		time.Sleep(rereadAfter)
		are("shop", "second", true)
		if said := strings.Count(log.String(), "no such file"); said == 0 {
			t.Errorf("the log does not say that the folder is gone: %s", log.String())
		}
	})
}

func TestBasicAuthIsOneUser(t *testing.T) {
	for name, c := range map[string]struct {
		values  map[string]string
		shop    bool
		warning string
	}{
		"both keys":         {map[string]string{"username": "shop", "password": "secret"}, true, ""},
		"a third key":       {map[string]string{"username": "shop", "password": "secret", "uri": "x"}, true, "ignored"},
		"an empty password": {map[string]string{"username": "shop", "password": ""}, false, "the password is empty"},
		"no password":       {map[string]string{"username": "shop", "uri": "x"}, false, "the password is empty"},
		"an empty name":     {map[string]string{"username": "", "password": "secret"}, false, "key username: missing or empty"},
		"no name":           {map[string]string{"password": "secret", "uri": "x"}, false, "key username: missing or empty"},
		"an oversized name": {map[string]string{"username": strings.Repeat("a", 2000), "uri": "x"}, false, "more than 1 KiB"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				folder := t.TempDir()
				var log bytes.Buffer
				mount(t, folder, "..1", map[string]string{"username": "shop", "password": "secret"})
				users, err := OpenUsers(folder, slog.New(slog.NewTextHandler(&log, nil)))
				if err != nil {
					t.Fatal(err)
				}
				mount(t, folder, "..2", c.values)
				time.Sleep(rereadAfter)
				if users.Verify("shop", "secret") != c.shop || users.Verify("shop", "") {
					t.Errorf("shop is a user: want %v", c.shop)
				}
				for key, value := range c.values {
					if users.Verify(key, value) {
						t.Errorf("the key %s is accepted as a user", key)
					}
				}
				if !strings.Contains(log.String(), c.warning) || c.warning == "" && log.Len() > 0 {
					t.Errorf("the log has %q, want %q", log.String(), c.warning)
				}
			})
		})
	}
}

func TestNoUsersAreAnError(t *testing.T) {
	empty := t.TempDir()
	for _, folder := range []string{empty, filepath.Join(empty, "none")} {
		if _, err := OpenUsers(folder, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "has no user: give a Secret") {
			t.Errorf("%s: %v", folder, err)
		}
	}
}

func pair(t *testing.T, name string) map[string]string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	text := func(kind string, bytes []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: bytes}))
	}
	return map[string]string{"tls.crt": text("CERTIFICATE", certificate), "tls.key": text("PRIVATE KEY", private)}
}

func TestTheCertificateFollowsItsSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		folder := t.TempDir()
		if _, err := OpenCertificate(folder, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "give a directory with tls.crt and tls.key") {
			t.Errorf("of an empty folder: %v", err)
		}
		mount(t, folder, "..1", pair(t, "first.example"))
		certificate, err := OpenCertificate(folder, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		config := certificate.TLS()
		shown := func(want string) {
			t.Helper()
			c, err := config.GetCertificate(&tls.ClientHelloInfo{})
			if err != nil || c.Leaf.DNSNames[0] != want {
				t.Errorf("%v is shown, %v; want %s", c.Leaf.DNSNames, err, want)
			}
		}
		shown("first.example")
		mount(t, folder, "..2", pair(t, "second.example"))
		time.Sleep(rereadAfter)
		shown("second.example")
		mount(t, folder, "..3", map[string]string{"tls.crt": "none", "tls.key": "none"})
		time.Sleep(rereadAfter)
		shown("second.example")
	})
}
