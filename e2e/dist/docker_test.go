package dist

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/guide"
	"github.com/sallyport/sallyport/e2e/lab"
)

// probeAsVIP is the image and the command of a container that connects once.
const probeAsVIP = " sallyport-local /sallyport probe 203.0.113.5:8443 --expect 192.0.2.10"

func TestDockerHostsDoWhatTheTutorialSays(t *testing.T) {
	current.dir(t)
	for _, e := range []engine{docker20, docker28} {
		t.Run(e.atLeast, func(t *testing.T) { lifeOfDockerHosts(t, e) })
	}
}

func lifeOfDockerHosts(t *testing.T, e engine) {
	l := lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spd"), PodsPerNode: -1})
	hosts := followTutorial(t, l, e)
	n1 := hosts["n1"]
	n1.run("sallyport status --wait 2m")

	t.Log("a restarted container's first connection")
	n1.run("docker run --name once --network egress" + probeAsVIP + "; for i in 1 2 3; do docker start --attach once; done")
	if status := n1.run("sallyport status --http " + lab.AgentHTTP); strings.Contains(status, "held_unknown") || !strings.Contains(status, "No problems of") {
		t.Errorf("the agent has dropped packets, or has problems:\n%s", status)
	}

	t.Log("a second, internal network")
	n1.run("docker network create --internal backend; docker network connect backend once; docker start --attach once")

	t.Log("a second network with the default route, as Compose makes it")
	n1.run("docker network create app_default; docker network connect app_default once")
	n1.awaitDrops("held_unknown")
	n1.run("docker run --rm --network app_default sallyport-local /sallyport probe 203.0.113.9:8443 --expect 192.0.2.1")

	t.Log("a typo in the annotation, with the tutorial's pod CIDRs")
	n1.run("docker network disconnect app_default once; sed -i 's/routes: payments/routes: typo/' /etc/sallyport/cluster/hosts.yaml")
	n1.awaitDrops("held_no_route")
	n1.run("sed -i 's/routes: typo/routes: payments/' /etc/sallyport/cluster/hosts.yaml")

	t.Log("metrics from another host")
	for _, port := range []string{"9871", "9872"} {
		wantText(t, "the metrics", hosts["n2"].run(`bash -c 'exec 3<> /dev/tcp/192.0.2.1/`+port+`; printf "GET /metrics HTTP/1.0\n\n" >&3; cat <&3'`), "sallyport_view_live 1")
	}

	t.Log("a network with masquerading")
	hosts["n2"].run("docker network rm egress; docker network create egress --subnet 10.89.2.0/24 -o com.docker.network.bridge.trusted_host_interfaces=sally0")
	hosts["n2"].run("docker run --rm --network egress" + probeAsVIP +
		"; docker run --rm --network egress sallyport-local /sallyport probe 203.0.113.9:8443 --expect 192.0.2.2")

	t.Log("Docker waits for an agent that has no rules yet")
	n3 := hosts["n3"]
	n3.run(`systemctl stop docker.socket docker sallyport-agent
		mv /etc/sallyport/cluster /etc/sallyport/later; rm /var/lib/sallyport/*agent*
		systemctl start --no-block sallyport-agent; systemctl start --no-block docker`)
	await.Until(t, func() error {
		_, err := n3.try("sallyport status --http " + lab.AgentHTTP)
		return err
	})
	if states, _ := n3.try("systemctl is-active sallyport-agent docker"); states != "activating\ninactive" {
		t.Errorf("the agent and Docker are %q", states)
	}
	n3.run("mv /etc/sallyport/later /etc/sallyport/cluster; systemctl start docker; docker run --rm --network egress" + probeAsVIP)

	t.Log("the holder fails")
	failed := holder(t, l)
	must(t, l.CutOutsideSilently(failed))
	await.Until(t, func() error {
		_, err := hosts[lab.NodeName(failed%3+1)].try("docker run --rm --network egress" + probeAsVIP)
		return err
	})
	if refused, err := l.Partner.Refused(); err != nil || len(refused) > 0 {
		t.Errorf("packets with another source than the VIP: %v, %v", refused, err)
	}
}

// awaitDrops runs the container "once" until the agent drops its packets for the reason.
func (m machine) awaitDrops(reason string) {
	m.t.Helper()
	await.Until(m.t, func() error {
		_, err := m.try("! docker start --attach once && sallyport status --http " + lab.AgentHTTP + " | grep ^" + reason)
		return err
	})
}

// followTutorial boots three hosts with Docker. They share the directory that the reader copies.
func followTutorial(t *testing.T, l *lab.Lab, e engine) map[string]machine {
	t.Helper()
	dir := filepath.Join(current.dir(t), "bin", "setup")
	must(t, os.RemoveAll(dir))
	must(t, os.MkdirAll(dir, 0o755))
	hosts := map[string]machine{}
	for j := 1; j <= 3; j++ {
		hosts[lab.NodeName(j)] = e.boot(t, l, j, "--bind", dir)
	}
	t.Setenv("TMPDIR", dir) // where the Reader's shells keep their variables
	r := guide.Reader{
		Dir: current.dir(t), Patience: 5 * await.Limit, Tell: t.Logf,
		Command: func(host, name string, args ...string) (*exec.Cmd, error) {
			if host == "" {
				return exec.Command(name, args...), nil
			}
			if host == "holder" {
				host = lab.NodeName(holder(t, l))
			}
			cmd := exec.Command("nsenter", append([]string{"--target", hosts[host].init, "--all", "env", "--chdir", dir, name}, args...)...)
			cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "N=" + strings.TrimPrefix(host, "n")}
			return cmd, nil
		},
	}
	must(t, r.Read(t.Context(), "../../docs/start/hosts.md"))
	return hosts
}

func holder(t *testing.T, l *lab.Lab) int {
	t.Helper()
	var holders []int
	await.Until(t, func() (err error) {
		if holders, err = l.Holders(theVIP); err == nil && len(holders) != 1 {
			err = fmt.Errorf("the holders are %v", holders)
		}
		return err
	})
	return holders[0]
}
