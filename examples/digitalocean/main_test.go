//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestTheExampleFollowsTheContract(t *testing.T) {
	netns.Test(t)
	const vip, anchor = "198.51.100.10", "10.19.0.5"
	at, pending := "null", ""
	dir := t.TempDir()
	var readsFail bool
	var mu sync.Mutex // guards the API's state; the test holds it except while the mover runs
	mu.Lock()
	api := http.NewServeMux()
	api.HandleFunc("GET /v2/droplets", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"droplets":[%s]}`, map[string]string{"n1": `{"id":1}`, "n2": `{"id":2}`, "used": `{"id":5}`, "twin": `{"id":3},{"id":4}`}[r.FormValue("name")])
	})
	api.HandleFunc("GET /v2/reserved_ips", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("page") == "1" {
			fmt.Fprintf(w, `{"reserved_ips":[{"ip":%q,"droplet":%s}],"links":{"pages":{"next":"/v2/reserved_ips?page=2"}}}`, vip, at)
		} else {
			fmt.Fprint(w, `{"reserved_ips":[{"ip":"198.51.100.99","droplet":{"id":5}}],"links":{}}`)
		}
	})
	api.HandleFunc("POST /v2/reserved_ips/"+vip+"/actions", func(w http.ResponseWriter, r *http.Request) {
		var action map[string]any
		if json.NewDecoder(r.Body).Decode(&action); pending != "" || action["type"] != "assign" {
			http.Error(w, `{"message":"pending event"}`, http.StatusUnprocessableEntity)
			return
		}
		pending = fmt.Sprintf(`{"id":%v}`, action["droplet_id"])
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, `{"action":{"status":"in-progress"}}`)
	})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.Header.Get("Authorization") != "Bearer made-up" {
			http.Error(w, `{"message":"Unable to authenticate you"}`, http.StatusUnauthorized)
			return
		}
		if readsFail && r.Method == http.MethodGet {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		api.ServeHTTP(w, r)
	}))
	defer server.Close()
	expect := func(verb, source, node, token string, want int, says string) {
		t.Helper()
		mu.Unlock()
		defer mu.Lock()
		cmd := exec.Command(os.Args[0], verb)
		cmd.Env = []string{"BE_THE_MOVER=1", "DIGITALOCEAN_ENDPOINT=" + server.URL, "DIGITALOCEAN_TOKEN=" + token, "VIP=" + vip, "VIP_SOURCE=" + source, "VIP_NODE=" + node}
		cmd.Env = append(cmd.Env, "VIP_STATE_DIR="+dir)
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want || !strings.Contains(string(out), says) {
			t.Errorf("%s on %s: exit status %d, %q; want %d, %q", verb, node, cmd.ProcessState.ExitCode(), out, want, says)
		}
	}
	expect("check", anchor, "n1", "\ufeffmade-up\r\n", 3, "")
	expect("move", anchor, "n1", "made-up", 0, "")
	expect("move", anchor, "n2", "made-up", 1, "pending event")
	at, pending = pending, ""
	expect("check", anchor, "n1", "made-up", 0, "")
	expect("move", anchor, "n1", "made-up", 0, "")
	expect("check", anchor, "n2", "made-up", 3, "")
	expect("check", anchor, "n1", "wrong", 1, "401")
	expect("move", anchor, "twin", "made-up", 1, "2 Droplets")
	expect("move", vip, "n2", "made-up", 78, "anchor=")
	expect("check", anchor, "used", "made-up", 78, "has the Reserved IP 198.51.100.99")
	expect("move", anchor, "used", "made-up", 78, "has the Reserved IP 198.51.100.99")
	expect("detach", anchor, "n1", "made-up", 1, "check or move")
	if pending != "" {
		t.Errorf("an assignment to %s was started", pending)
	}
	readsFail = true
	expect("check", anchor, "n2", "made-up", 1, "502")
	expect("move", anchor, "used", "made-up", 1, "502")
	expect("move", anchor, "n2", "made-up", 0, "")
	if pending != `{"id":2}` {
		t.Errorf("while reads fail, the assignment is to %q", pending)
	}
}

func TestMain(m *testing.M) {
	if os.Getenv("BE_THE_MOVER") != "" {
		main()
	}
	os.Exit(m.Run())
}
