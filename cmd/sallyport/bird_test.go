//go:build linux

package main

import (
	"bufio"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestABGPPasswordCannotLeaveItsQuotes(t *testing.T) {
	dir := t.TempDir()
	var warnings strings.Builder
	config := func(nodeIP, password string) (string, error) {
		for name, text := range map[string]string{"shared": "protocol device {}\n", "password": password} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return birdConfig(filepath.Join(dir, "shared"), nodeIP, filepath.Join(dir, "password"), &warnings)
	}
	const want = "router id 10.0.1.2;\ndefine BGP_PASSWORD = \"a; b} #c\";\nprotocol device {}\n"
	if got, err := config("2001:db8::2,10.0.1.2", "\ufeffa; b} #c\r\n"); got != want || warnings.Len() > 0 {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	if got, _ := config("10.0.1.2", "x \n"); !strings.Contains(got, `"x "`) || !strings.Contains(warnings.String(), "ends with a space") {
		t.Errorf("a trailing space gives %q and the warning %q", got, warnings.String())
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

func TestTheSpeakerIsReadyWithASessionInEachFamily(t *testing.T) {
	const (
		head = "0001 BIRD 2.0.12 ready.\n2002-Name       Proto      Table      State  Since         Info\n"
		up4  = "1002-ipv4_peer1 BGP        ---        up     10:00:00.000  Established   \n ipv4_peer2 BGP        ---        start  10:00:00.000  Idle          \n"
		up6  = " ipv6_peer3 BGP        ---        up     10:00:00.000  Established   \n"
		off6 = " ipv6_peer3 BGP        ---        start  10:00:00.000  Active        Socket: Connection refused\n"
		end  = " holder     Direct     ---        up     10:00:00.000  \n0000 \n"
	)
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for reply, want := range map[string]string{up4 + end: "", up4 + up6 + end: "", up4 + off6 + end: "established for ipv6", up4: "incomplete"} {
		go func() {
			if c, err := listener.Accept(); err == nil {
				_, _ = bufio.NewReader(c).ReadString('\n')
				_, _ = c.Write([]byte(head + reply))
				_ = c.Close()
			}
		}()
		if err := checkSessions(t.Context(), socket); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives %v, want %q", reply, err, want)
		}
	}
}
