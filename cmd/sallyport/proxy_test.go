package main

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/spf13/pflag"
)

func TestAProxyThatCannotStartSaysWhy(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
	empty := t.TempDir()
	for args, want := range map[string][]string{
		"--source dir:" + empty: {"--route is missing: name the EgressRoute", "--users is missing: give the directory"},
		"--route a --source nowhere --anyone --tunnels 0 --listen 3128":                          {"--source: give kube, or dir:PATH", "--tunnels", "--listen 3128: give ADDRESS:PORT"},
		"--route a --source kube --anyone":                                                       {"--internal-cidr does not contain 10.96.0.1, the API server's ClusterIP"},
		"--route a --source kube --anyone --internal-cidr 10.0.0.1/8 --pod-ip here":              {"--internal-cidr 10.0.0.1/8: give a CIDR", "--pod-ip here: give an address"},
		"--route a --source dir:/ --users " + empty:                                              {"--users: " + empty + " has no user"},
		"--route a --source dir:/ --users " + empty + " --anyone":                                {"--users and --anyone: give only one of the two"},
		"--route a --source dir:/ --anyone --certificate " + empty:                               {"--certificate: read the certificate", "give a directory with tls.crt and tls.key"},
		"--route a --source dir:/ --forward db.partner.example:5432":                             {"--forward db.partner.example:5432: give PORT=HOST:PORT"},
		"--route a --source dir:/ --forward 5432=db.partner.example":                             {"--forward 5432=db.partner.example: give PORT=HOST:PORT"},
		"--route a --source dir:/ --anyone --forward 3128=db:1,4=db:1,4=db:2":                    {"port 3128 is used by", "port 4 is used by"},
		"--route a --source dir:/ --anyone --state-dir /proc/none":                               {"--state-dir: "},
		"--route a --source dir:/ --anyone --listen 192.0.2.200:3128 --state-dir " + t.TempDir(): {"listen on 192.0.2.200:3128: ", "give another port"},
	} {
		root := rootCommand()
		root.SetArgs(append([]string{"proxy"}, strings.Fields(args)...))
		root.SetOut(io.Discard)
		root.SetErr(io.Discard)
		err := root.ExecuteContext(t.Context())
		for _, text := range want {
			if err == nil || !strings.Contains(err.Error(), text) {
				t.Errorf("sallyport proxy %s: %v, want %q", args, err, text)
			}
		}
	}
}

// Where the CNI takes pods' addresses from elsewhere than the Nodes' podCIDRs, and nobody says from where, a wide range
// or a partner's name could lead to a pod.
func TestAProxyThatCannotTellPodsFromPartnersConnectsNobody(t *testing.T) {
	folder := t.TempDir()
	if err := os.WriteFile(filepath.Join(folder, "cluster.yaml"), []byte(`
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: all}
spec: {vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 0.0.0.0/0}]}
---
apiVersion: v1
kind: Node
metadata: {name: n1}
status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}
`), 0o600); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"--pod-ip 10.1.2.3":                                           "10.1.2.3, which is in no Node's podCIDRs",
		"--pod-ip 10.1.2.3 --internal-cidr 10.1.0.0/16":               "",
		"--pod-ip 10.1.2.3,2001:db8:1::3 --internal-cidr 10.1.0.0/16": "cluster.podCIDRs",
		"--pod-ip 192.0.2.1":                                          "", // on its node's network
		"":                                                            "", // on a host
	} {
		var f proxyFlags
		flags := pflag.NewFlagSet("proxy", pflag.ContinueOnError)
		f.register(flags)
		if err := flags.Parse(strings.Fields("--route all --anyone --source dir:" + folder + " --state-dir " + t.TempDir() + " " + args)); err != nil {
			t.Fatal(err)
		}
		read, log := io.Pipe()
		p, err := f.resolve(io.Discard, slog.New(slog.NewTextHandler(log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- p.view.Run(ctx) }()
		for lines := bufio.NewScanner(read); lines.Scan() && !strings.Contains(lines.Text(), "the proxy accepts") && !strings.Contains(lines.Text(), "the proxy rejects"); {
		}
		read.Close()
		_, refused := p.allowed()
		for _, err := range []error{refused, p.ready()} {
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", args, err, want)
			}
		}
		cancel()
		if err := await.From(t, ended); err != nil {
			t.Error(err)
		}
	}
}
