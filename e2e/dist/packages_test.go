package dist

import (
	"fmt"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
)

var theVIP = netip.MustParseAddr("192.0.2.10")

// packageTool has the commands of dpkg or rpm. rpm runs on Debian too, where it knows no other package.
type packageTool struct{ format, install, remove string }

var (
	dpkg = packageTool{"deb", "dpkg --install", "dpkg --purge sallyport"}
	rpm  = packageTool{"rpm", "rpm --upgrade --nodeps", "rpm --erase sallyport; rm -f /etc/sallyport/env.rpmsave; rmdir /etc/sallyport 2> /dev/null || true"}
)

func (p packageTool) installs(r release) string {
	return fmt.Sprintf("%s /mnt/releases/%s/dist/sallyport_%s_linux_%s.%s", p.install, r.clone, r.version, runtime.GOARCH, p.format)
}

// configure does what docs/install.md says. It takes the examples in the package's file, which are the lab's addresses.
const configure = `
	sed -i -E -e 's/^#(SALLYPORT_(VIP|JOIN)=)/\1/' -e 's/^#(SALLYPORT_NODE_NAME=).*/\1%s/' -e 's/^#(SALLYPORT_NODE_IP=).*/\1%s/' \
		-e 's/^#?(SALLYPORT_TIMING=).*/\1%s/' /etc/sallyport/env
	cp /mnt/manifests/*.yaml /etc/sallyport/cluster/
	(umask 077; echo '%s' > /etc/sallyport/key)
	sallyport doctor --preflight --vip 192.0.2.10`

func TestPackagesFromInstallationToRemoval(t *testing.T) {
	for _, tool := range []packageTool{dpkg, rpm} {
		t.Run(tool.format, func(t *testing.T) { lifeOfAPackage(t, tool) })
	}
}

func lifeOfAPackage(t *testing.T, tool packageTool) {
	current.dir(t)
	l := lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spd"), PodsPerNode: 1, Everyday: true})
	l.CheckInvariants(t)
	must(t, l.Manifests.WriteRoute("payments", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.5/32}]}"))
	var machines []machine
	var before []lab.HostState
	for j := 1; j <= 3; j++ {
		must(t, l.Annotate(fmt.Sprintf("pod-%d-1", j), "payments"))
		state, err := l.HostState(lab.NodeName(j))
		must(t, err)
		machines, before = append(machines, boot(t, l, j)), append(before, state)
	}

	t.Log("install")
	key := strings.TrimSpace(lab.NewKey())
	for i, m := range machines {
		m.run(tool.installs(previous))
		if out := m.run("systemd-analyze verify /usr/lib/systemd/system/sallyport-*.service"); out != "" {
			t.Errorf("systemd-analyze verify: %s", out)
		}
		m.run(fmt.Sprintf(configure, lab.NodeName(i+1), l.NodeIP(i+1), election.ForTests, key))
	}
	for _, m := range machines {
		m.run("systemctl enable --now sallyport-agent sallyport-gateway")
	}
	ready := func() {
		for _, m := range machines {
			await.Until(t, func() error {
				_, err := m.try("sallyport status --wait 1s; sallyport status --wait 1s --http " + lab.AgentHTTP)
				return err
			})
		}
	}
	ready()
	var streams []*lab.Stream
	for _, pod := range l.Pods() {
		s, err := l.StartStream(pod.Name, lab.PartnerAddr, 10*time.Millisecond)
		must(t, err)
		streams = append(streams, s)
	}
	goOn := func() {
		t.Helper()
		since := time.Now()
		for _, s := range streams {
			await.Until(t, func() error {
				must(t, s.Broken())
				if _, answered := s.Report().NextReply(since); !answered {
					return fmt.Errorf("the connection from %s gets no answer", s.Local())
				}
				return nil
			})
			if s.Source().Addr() != theVIP {
				t.Fatalf("the partner sees %s as %s", s.Local(), s.Source())
			}
		}
	}
	goOn()

	t.Log("fail over")
	holders, err := l.Holders(theVIP)
	if err != nil || len(holders) != 1 {
		t.Fatalf("holders %v: %v", holders, err)
	}
	must(t, l.CutOutsideSilently(holders[0]))
	all := streams
	streams = []*lab.Stream{all[holders[0]%3], all[(holders[0]+1)%3]} // those of the two other nodes
	goOn()
	must(t, l.Heal())
	streams = all
	ready()
	goOn()

	t.Log("upgrade")
	for _, m := range machines {
		if out := m.run(tool.installs(current)); strings.Contains(out, "sallyport:") {
			t.Errorf("the upgrade warns: %s", out)
		}
		wantText(t, "status", m.run("sallyport status; sallyport status --http "+lab.AgentHTTP+" --output json"), "version "+current.version+",", `"`+current.version+`"`)
	}
	goOn()
	must(t, l.Leaked())

	t.Log("remove")
	l.ExpectLeaks(l.FromNodes(1, 2, 3)) // the last packets of the streams
	for _, s := range streams {
		s.Stop()
	}
	for i, m := range machines {
		m.run("rm /etc/sallyport/key /etc/sallyport/cluster/*; " + tool.remove)
		after, err := l.HostState(lab.NodeName(i + 1))
		must(t, err)
		if diff := before[i].Diff(after); diff != "" {
			t.Errorf("the kernel of n%d is not as it was:\n%s", i+1, diff)
		}
		if left := m.run("find / /run -xdev -name '*sallyport*'; systemctl list-units --all --no-legend 'sallyport*'; ! grep -sx sallyport /proc/[0-9]*/comm"); left != "" {
			t.Errorf("left on n%d:\n%s", i+1, left)
		}
	}
}

func TestThePackageObeysPolicyAndIsRemovedOffline(t *testing.T) {
	current.dir(t)
	m := boot(t, lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spd"), Nodes: 1, PodsPerNode: 1}), 1)
	const pid = "systemctl show --property MainPID sallyport-agent"
	m.run(dpkg.installs(previous) + `
		echo SALLYPORT_NODE_IP=192.0.2.1 >> /etc/sallyport/env
		systemctl enable --now sallyport-agent
		printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d`)
	before := m.run(pid)
	wantText(t, "the upgrade's output", m.run(dpkg.installs(current)), "policy-rc.d forbids a restart")
	if after := m.run(pid); after != before {
		t.Errorf("the agent was restarted: %s, then %s", before, after)
	}

	m.run("systemctl stop sallyport-agent; unshare --mount sh -ec 'mount -t tmpfs none /run; " + dpkg.remove + "'")
	if left := m.run("find /etc/systemd -name 'sallyport*'"); left != "" {
		t.Errorf("a removal without systemd leaves %s", left)
	}
}

// A Kubernetes node may have the package for its commands alone.
func TestRemovingAnUnusedPackageKeepsTheRules(t *testing.T) {
	l := lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spd"), Nodes: 1, PodsPerNode: 1, Binary: current.unpack(t, nativeArchive) + "/sallyport"})
	must(t, l.Manifests.WriteRoute("payments", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.5/32}]}"))
	agent, err := l.StartAgent(1)
	must(t, err)
	await.Until(t, func() error { return l.Ready(t.Context(), lab.Agent, 1) })
	must(t, agent.Stop()) // or it would restore what is removed
	boot(t, l, 1).run(dpkg.installs(current) + "; " + dpkg.remove)
	if found, err := l.FindOurs("n1"); err != nil || len(found) == 0 {
		t.Errorf("the agent's rules are gone: %v", err)
	}
}

func TestAnAgentWithoutRulesStartsAllTheSame(t *testing.T) {
	current.dir(t)
	m := boot(t, lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spd"), Nodes: 1, PodsPerNode: 1}), 1)
	m.run(dpkg.installs(current) + "; echo SALLYPORT_NODE_IP=192.0.2.1 >> /etc/sallyport/env; rmdir /etc/sallyport/cluster; systemctl start sallyport-agent")
	wantText(t, "the agent's state", m.run("systemctl show --property NRestarts sallyport-agent; sallyport status --http "+lab.AgentHTTP), "NRestarts=0", "has no cluster state yet")
}
