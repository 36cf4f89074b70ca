//go:build linux

package main

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/e2e/cloudapi"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestMain(m *testing.M) {
	if os.Getenv("BE_THE_MOVER") != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// serve moves the test into a namespace that has only lo, and serves an API there.
func serve(t *testing.T, api http.Handler) (url string) {
	netns.Test(t)
	server := httptest.NewServer(api)
	t.Cleanup(server.Close)
	return server.URL
}

// host runs the program, with no other environment than its own.
type host struct {
	t       *testing.T
	environ []string
}

func (h host) with(more ...string) host {
	return host{h.t, append(append([]string{}, h.environ...), more...)}
}

func (h host) expect(args string, status int, says string) {
	h.t.Helper()
	cmd := exec.Command(os.Args[0], strings.Fields(args)...)
	cmd.Env = h.with("BE_THE_MOVER=1", "AWS_EC2_METADATA_DISABLED=true").environ
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != status || !strings.Contains(string(out), says) || strings.Contains(string(out), "made-up") {
		h.t.Errorf("%s: exit status %d, %q; want %d, %q, and no credentials", args, cmd.ProcessState.ExitCode(), out, status, says)
	}
}

func TestBadInput(t *testing.T) {
	netns.Test(t)
	h := host{t, []string{"VIP=198.51.100.10", "VIP_NODE=n1", "HCLOUD_ENDPOINT=http://127.0.0.1:1"}}
	h.expect("--help", 0, "--skip-firewall-check")
	h.expect("--version", 0, "sallyport-cloud devel")
	h.expect("", 1, "give aws or hetzner")
	h.expect("azure check", 1, "give aws or hetzner")
	h.expect("aws detach", 1, "check or move")
	h.expect("aws --region x check", 1, "unknown flag")
	h.expect("hetzner check", 1, "HCLOUD_TOKEN is not set")
	h.expect("hetzner --resolv-conf /dev/null check", 1, "not a regular file")
	h.expect("aws check", 1, "add anchor=CIDR")
	h.with("VIP=here").expect("aws check", 1, `VIP="here"`)
	h.with("VIP_SOURCE=x").expect("aws check", 1, `VIP_SOURCE="x"`)
	h.with("VIP_NODE=").expect("hetzner check", 1, "VIP_NODE is not set")
	h.with("VIP=2001:db8::10").expect("aws check", 1, "IPv4 only")
	h = h.with(cloudapi.AWSEnviron("http://127.0.0.1:1", cloudapi.AWSGateway)...).with("VIP_SOURCE=10.1.255.10", "VIP_INTERFACE=lo")
	h.with("VIP_INTERFACE=eth9").expect("aws check", 1, "VIP_INTERFACE eth9")
	h.with("AWS_REGION=").expect("aws check", 1, "AWS_REGION")
	h.with("AWS_ACCESS_KEY_ID=").expect("aws check", 1, "no AWS credentials")
	h.expect("aws check", 1, "connection refused")
}

func TestAResponseThatIsNotFromEC2IsAnError(t *testing.T) {
	url := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/portal":
			fmt.Fprint(w, "<html>Sign in</html>")
		case "/large":
			fmt.Fprint(w, strings.Repeat(" ", 9<<20))
		default:
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	for path, says := range map[string]string{"/portal": "not from EC2", "/large": "size limit", "/": "HTTP status 502"} {
		host{t, cloudapi.AWSEnviron(url+path, cloudapi.AWSGateway)}.with("VIP=198.51.100.10", "VIP_SOURCE=10.1.255.10", "VIP_INTERFACE=lo").expect("aws check", 1, says)
	}
}

// The namespace has no other DNS server than the test's, and all others in the file are down.
func TestTheAPIIsFoundByTheNodesDNS(t *testing.T) {
	url := serve(t, cloudapi.NewHetzner(floating))
	conn, err := net.ListenPacket("udp", "127.0.0.153:53")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	go dns.ActivateAndServe(nil, conn, dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetReply(query)
		if q := query.Question[0]; q.Qtype == dns.TypeA {
			response.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: q.Qclass}, A: net.IPv4(127, 0, 0, 1)}}
		}
		response.RecursionAvailable = true
		w.WriteMsg(response)
	}))
	file := filepath.Join(t.TempDir(), "resolv.conf")
	os.WriteFile(file, []byte("# the node's\n"+strings.Repeat("nameserver 127.0.0.152\nnameserver 2001:db8::53\n", 2)+"nameserver 127.0.0.153\n"), 0o644)
	h := hetznerHost(t, strings.Replace(url, "127.0.0.1", "api.cloud.test", 1), "n1")
	h.expect("hetzner check", 1, "lookup api.cloud.test")
	h.expect("hetzner --resolv-conf "+file+" check", 3, "")
}

func TestSallyportLinksNoCloudSDK(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "../sallyport", "../sallyport-cni").Output()
	if err != nil || !strings.Contains(string(out), "/gateway/cloud/mover\n") {
		t.Fatalf("%v: %s", err, out)
	}
	for name := range strings.Lines(string(out)) {
		if strings.HasPrefix(name, "github.com/aws/") || strings.HasPrefix(name, "github.com/hetznercloud/") {
			t.Errorf("sallyport links %s", name)
		}
	}
}
