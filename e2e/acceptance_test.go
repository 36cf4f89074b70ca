package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/guide"
	"github.com/sallyport/sallyport/e2e/lab"
)

// labSSH stands in for ssh and docker: a host is a namespace of the lab, and its container is its selected pod.
const labSSH = `#!/bin/bash
if [[ $3 == -W ]]; then
	exec ip netns exec "$LAB${5#ssh://}" bash -c 'exec 3<>/dev/tcp/${0/:/\/} || exit; cat <&3 & cat >&3' "$4"
fi
host=$2
shift 2
if [[ $* == "docker run --rm --network egress sallyport-local /sallyport "* ]]; then
	host=pod-${host#n}-1
	set -- sallyport "${@:8}"
fi
exec ip netns exec "$LAB$host" "$@"
`

// startAcceptance returns the site of docs/start/acceptance.md on plain hosts, and the page's reader.
func startAcceptance(t *testing.T) (*world, guide.Acceptance) {
	t.Helper()
	w := newWorld(t, lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}})
	w.must(w.Manifests.WriteRoute("payments", strings.Replace(payments, partner.String(), lab.PublicAddr.String(), 1)))
	w.begin()
	bin := t.TempDir()
	w.must(os.Symlink(binary, filepath.Join(bin, "sallyport")))
	w.must(os.WriteFile(filepath.Join(bin, "ssh"), []byte(labSSH), 0o755))
	a := guide.Acceptance{T: t, Page: "../docs/start/acceptance.md", Platform: "hosts", Shell: func(script string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
		cmd.Dir = ".."
		cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "LAB="+w.FullName(""))
		return cmd
	}}
	server := a.Shell("exec ip netns exec " + w.FullName(lab.PartnerHost) + " " + a.Block("outside").Commands)
	w.must(server.Start())
	t.Cleanup(func() { _ = server.Wait() })
	w.allFollow()
	w.await(func() error {
		_, err := a.Run("for NODE in $NODES; do ssh -n $NODE $PROBE probe $PARTNER:9873 --expect $VIP || exit; done\n", nil)
		return err
	})
	return w, a
}

func TestTheAcceptanceTestTellsBrokenNetworksFromAHealthyOne(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes five minutes: make test-all AREA=labs")
	}
	failsOnly := func(t *testing.T, a guide.Acceptance, want ...string) guide.Paths {
		t.Helper()
		p := a.EveryGateway()
		if slices.Sort(p.Failed); !slices.Equal(p.Failed, want) || len(p.Passed) != 12-len(want) || p.Pass != (len(want) == 0) {
			t.Fatalf("step 2 shows %+v, want only these failures: %q", p, want)
		}
		return p
	}
	t.Run("healthy", func(t *testing.T) {
		w, a := startAcceptance(t)
		if p := failsOnly(t, a); p.Healthy != 3 {
			t.Errorf("doctor has no findings with only %d gateways", p.Healthy)
		}
		for _, j := range w.Options.GatewayNodes {
			cut := w.CutOutside
			if j == 3 {
				cut = func(j int) error { _, err := w.PowerCut(j); return err }
			}
			w.must(a.CutOff(lab.NodeName(j), "n4", func() { w.must(cut(j)) }))
			if j < 3 {
				w.must(w.Restore(j))
				w.allFollow()
				w.await(func() error {
					_, err := a.Run("sallyport doctor --http ssh://n1,ssh://n2,ssh://n3,ssh://n4 | grep '^0 findings.* 0 did not'\n", nil)
					return err
				})
			}
		}
	})
	t.Run("Source Guard on one port", func(t *testing.T) {
		w, a := startAcceptance(t)
		w.switchDrops("iifname n2 ip saddr " + theVIP.String())
		// The gateway may notice the fault, and give the VIP away.
		p := a.EveryGateway()
		if p.Pass || len(p.Passed) != 8 || slices.ContainsFunc(p.Passed, func(path string) bool { return strings.HasSuffix(path, "through n2") }) {
			t.Errorf("step 2 shows %+v, want all paths through n2 to fail", p)
		}
	})
	t.Run("a standby is cut off", func(t *testing.T) {
		w, a := startAcceptance(t)
		if err := a.CutOff("n1", "n4", func() { w.must(w.CutOutside(2)) }); !strings.Contains(fmt.Sprint(err), "nothing has failed over") {
			t.Errorf("step 3 ends with %v", err)
		}
	})
	t.Run("a gateway does not take the VIP", func(t *testing.T) {
		w, a := startAcceptance(t)
		w.must(w.gateway(2).Stop())
		_, err := w.StartGateway(2, "--vote-only", "n2")
		w.must(err)
		w.awaitReady()
		if p := a.EveryGateway(); p.Pass || !slices.Equal(p.Failed, []string{"through n2"}) || len(p.Passed) != 8 {
			t.Errorf("step 2 shows %+v", p)
		}
	})
	t.Run("a node cannot reach a gateway", func(t *testing.T) {
		w, a := startAcceptance(t)
		w.switchDrops("iifname n4 oifname n2", "iifname n2 oifname n4")
		failsOnly(t, a, "n4 through n2")
	})
	t.Run("a frozen ARP entry", func(t *testing.T) {
		w, a := startAcceptance(t)
		(&relayWorld{world: w, sides: families[:1]}).moveTo(1) // the entry must name the node that step 3 cuts off
		w.sh(lab.Router, "ip neighbour change %s dev eth0 nud permanent", theVIP)
		failsOnly(t, a)
		if err := a.CutOff("n1", "n4", func() { w.must(w.CutOutside(1)) }); !strings.Contains(fmt.Sprint(err), "FAIL: new connections got no reply in the last") {
			t.Errorf("step 3 ends with %v", err)
		}
	})
}
