package kube

import (
	"encoding/base64"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

func TestAKubeconfigAndItsTokenAreChecked(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	kubeconfig := write("kubeconfig", `{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}],
  clusters: [{name: a, cluster: {server: "https://api.invalid"}}], users: [{name: a, user: {tokenFile: token}}]}`)
	log := slog.New(slog.DiscardHandler)
	for _, file := range []string{kubeconfig, write("text", "no: [YAML"), filepath.Join(dir, "missing")} { // the first has no token yet
		if _, err := Connect(file, "test", log); !strings.Contains(fmt.Sprint(err), "--kubeconfig "+file) {
			t.Errorf("%s: got %v", file, err)
		}
	}
	write("token", "first")
	client, err := Connect(kubeconfig, "test", log)
	if err != nil {
		t.Fatal(err)
	}
	jwt := func(claims string) string {
		return "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".c2ln\n"
	}
	left := func(hours int64) string {
		expires := time.Now().Unix() + hours*3600
		return jwt(fmt.Sprintf(`{"iat": %d, "exp": %d}`, expires-100*3600, expires))
	}
	for token, want := range map[string]string{"opaque": "[]", jwt(`{"iat": 1}`): "[]", left(11): "[]", left(9): "expires at", left(-1): "expired at"} {
		write("token", token)
		if got := fmt.Sprint(client.TokenProblems("gw1")); !strings.Contains(got, want) {
			t.Errorf("the token's problems are %s, want %s", got, want)
		}
		if faults := cluster.FaultsOf(client.TokenProblems("gw1"), netip.MustParseAddr("192.0.2.10")); (faults != 0) != (want == "expired at") {
			t.Errorf("a token with the problem %q gives the faults %q", want, faults)
		}
	}
}
