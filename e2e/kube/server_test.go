// Package kube_test tests the clients of the Kubernetes API against a real API server and etcd, without nodes.
package kube_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/e2e/cluster"
)

// server is the one API server of all these tests.
var server *cluster.APIServer

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	ctx := context.Background()
	if os.Getenv(cluster.ProgramsEnv) == "" {
		fmt.Fprintf(os.Stderr, "%s is not set to the folder of Kubernetes' programs: run make e2e, which builds them\n", cluster.ProgramsEnv)
		return 1
	}
	programs, err := cluster.Programs(ctx, os.Stderr)
	if err == nil {
		server, err = cluster.StartAPIServer(ctx, programs)
	}
	if err == nil {
		defer func() {
			if err := server.Close(); err != nil {
				fmt.Fprintln(os.Stderr, "end the API server:", err)
			}
		}()
		err = install(ctx)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// namespace of the release that all tests have: nothing acts on its workloads, but its accounts
// and their rights are there, and EgressRoutes are known.
const namespace = "sallyport"

// The accounts of its programs.
const (
	gatewayAccount = "system:serviceaccount:" + namespace + ":sallyport-gateway"
	agentAccount   = "system:serviceaccount:" + namespace + ":sallyport-agent"
)

// install makes the release what the chart says, whatever has become of it.
func install(ctx context.Context) error {
	if _, err := server.Helm(ctx, "upgrade", "--install", "sallyport", chartFolder, "-n", namespace, "--create-namespace", "--set", "gateway.vips={192.0.2.10}"); err != nil {
		return err
	}
	_, err := server.Kubectl(ctx, "", "wait", "--for=condition=Established", "--timeout=1h", "crd/egressroutes.sallyport.dev")
	return err
}

// kubectl must succeed, in a test's cleanup too.
func kubectl(t testing.TB, input string, args ...string) {
	t.Helper()
	if _, err := server.Kubectl(context.WithoutCancel(t.Context()), input, args...); err != nil {
		t.Fatal(err)
	}
}

// as gives a kubeconfig with the rights of another user only.
func as(t testing.TB, user string) string {
	t.Helper()
	return impersonate(t, server.Kubeconfig, user)
}

func impersonate(t testing.TB, kubeconfig, user string) string {
	t.Helper()
	config, err := clientcmd.LoadFromFile(kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range config.AuthInfos {
		a.Impersonate = user
	}
	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*config, file); err != nil {
		t.Fatal(err)
	}
	return file
}

// down takes the API server away until up is called, at the test's end at the latest.
func down(t testing.TB) (up func()) {
	t.Helper()
	if err := server.Kill(cluster.KubeAPIServer); err != nil {
		t.Fatal(err)
	}
	isUp := false
	up = func() {
		t.Helper()
		if isUp {
			return
		}
		isUp = true
		if err := server.Start(cluster.KubeAPIServer); err != nil {
			t.Fatal(err)
		}
		if err := server.AwaitReady(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(up)
	return up
}

func contains(text string, parts ...string) bool {
	for _, p := range parts {
		if !strings.Contains(text, p) {
			return false
		}
	}
	return true
}
