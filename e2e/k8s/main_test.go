// Package k8s tests Sallyport's guarantees on a real Kubernetes cluster, with real kubelets and packets. Each file is a
// scenario, and package cluster makes the cluster. A scenario that loads the machine or measures time runs alone. The
// others can run in parallel, but `make e2e` runs one at a time, because two CPUs gain nothing from it.
//
//	E2E_PREFIX       prefix of the cluster's namespaces, for runs side by side
//	E2E_REPORTS      folder for the reports of failed scenarios, default a temporary one
//	E2E_WAVES        how long pods come and go at least, default 3m
//	E2E_KUBECONFIG   an existing cluster to use instead, see existing_test.go
//	SALLYPORT_BIN    the program in the image under test, built where it is not given
package k8s

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
)

var (
	scratch string // folder that goes with the run
	image   string // archive of the image under test
	shell   string // archive of cluster.Shell
)

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	await.Limit = max(await.Limit, cluster.WaitLimit)
	var err error
	if scratch, err = os.MkdirTemp("", "sallyport-k8s-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(scratch)
	if os.Getenv(cluster.ProgramsEnv) == "" || os.Getenv(kubeconfigEnv) != "" {
		return m.Run() // the scenarios skip, or find another cluster
	}
	if image, err = cluster.SallyportImage(context.Background(), scratch, os.Getenv("SALLYPORT_BIN"), os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "make the image under test:", err)
		return 1
	}
	if shell, err = cluster.ShellImage(context.Background(), scratch, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "make the image with a shell:", err)
		return 1
	}
	return m.Run()
}
