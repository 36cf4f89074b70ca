//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestABGPPasswordCannotLeaveItsQuotes(t *testing.T) {
	dir := t.TempDir()
	config := func(nodeIP, password string) (string, error) {
		for name, text := range map[string]string{"shared": "protocol device {}\n", "password": password} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return birdConfig(filepath.Join(dir, "shared"), nodeIP, filepath.Join(dir, "password"))
	}
	const want = "router id 10.0.1.2;\ndefine BGP_PASSWORD = \"a; b} #c\";\nprotocol device {}\n"
	if got, err := config("2001:db8::2,10.0.1.2", "a; b} #c\n"); got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	for _, password := range []string{"\n", `secret"; log "/x" all; #`, "secret\nmore", `secret\`, "secret\x00", "secreté", strings.Repeat("secret", 14)} {
		if got, err := config("10.0.1.2", password); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q gives %q, %v", password, got, err)
		}
	}
	one, err1 := config("2001:db8:1::2", "x")
	other, err2 := config("2001:db8:2::2", "x")
	if err1 != nil || err2 != nil || one == other {
		t.Errorf("two IPv6 nodes get %q, %v and %q, %v", one, err1, other, err2)
	}
}
