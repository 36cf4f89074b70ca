package k8s

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/guide"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/stock"
)

// dmz is the site of docs/networks/outside.md: two nodes, and three Debian hosts behind a firewall.
type dmz struct {
	*world
	machines stock.Hosts
	dir      string // the reader's checkout
	page     string
}

var (
	dmzHosts = []int{3, 4, 5}
	dmzVIP   = lab.Nth(lab.DMZ, 10)
)

func hostName(j int) string { return fmt.Sprint("gw", j-2) }

func startDMZ(t *testing.T) *dmz {
	w := start(t, cluster.Options{Nodes: 5, Spare: len(dmzHosts), DMZ: dmzHosts, VIPs: []netip.Addr{theVIP, dmzVIP}})
	w.vip = dmzVIP
	w.arp.Stop() // it watches the nodes' segment
	page, err := os.ReadFile("../../docs/networks/outside.md")
	w.must(err)
	d := &dmz{world: w, dir: t.TempDir(), page: string(page)}
	d.machines, err = stock.BootHosts(w.ctx, w.Lab, t.Output())
	t.Cleanup(func() {
		for _, j := range dmzHosts {
			if t.Failed() {
				journal, _ := d.machines.Run(w.ctx, j, "journalctl --no-pager --output cat --lines 30 --unit sallyport-gateway")
				t.Logf("the journal of %s:\n%s", hostName(j), journal)
			}
		}
		d.machines.Close()
	})
	w.must(err)
	w.plugin()
	program, err := givenOrBuilt()
	w.must(err)
	w.must(guide.Checkout(d.dir, "../..", program))
	for _, j := range dmzHosts {
		w.await(func() error {
			_, err := d.machines.Run(w.ctx, j, "systemctl is-active multi-user.target")
			return err
		})
	}
	return d
}

func (d *dmz) section(heading string) string {
	_, rest, found := strings.Cut(d.page, "\n## "+heading)
	if !found {
		d.t.Fatalf("the guide has no section %q", heading)
	}
	text, _, _ := strings.Cut(rest, "\n## ")
	return text
}

// firewall lets only the guide's table pass between the cluster and the DMZ. Gateways lists their addresses.
func (d *dmz) firewall(gateways string) {
	addrs := strings.NewReplacer("Nodes", "192.0.2.1-192.0.2.2", "Hosts", "198.51.100.3-198.51.100.5", "VIPs", d.vip.String(), "API server", "192.0.2.252", "Gateways", gateways)
	rules := "iifname eth1 accept; oifname eth1 accept; ct state established,related accept; "
	for _, row := range regexp.MustCompile(`(?m)^\|(.*)\|(.*)\|(.*)\|$`).FindAllStringSubmatch(d.section("1."), -1) {
		for _, port := range regexp.MustCompile(`(udp|tcp) (\d+)`).FindAllStringSubmatch(strings.ToLower(row[3]), -1) {
			rules += fmt.Sprintf("ip saddr {%s} ip daddr {%s} %s dport %s accept; ", addrs.Replace(row[1]), addrs.Replace(row[2]), port[1], port[2])
		}
	}
	_, err := d.Lab.Exec(lab.Router, "nft", "add table inet wall; delete table inet wall; table inet wall { chain wall { type filter hook forward priority 0; policy drop; "+rules+"}; }")
	d.must(err)
}

// packageScript makes a package of the program under test, with the units and scripts of a release. The area dist tests
// GoReleaser's package, which takes minutes to build.
const packageScript = `
	from=$PWD/../../packaging/linux; cd "$0"; rm -rf dist deb; mkdir -p dist deb/DEBIAN deb/etc/sallyport
	install -D bin/sallyport deb/usr/bin/sallyport
	install -Dm 644 -t deb/usr/lib/systemd/system "$from"/*.service
	install -Dm 644 -t deb/usr/share/sallyport "$from/env"
	for pair in postinstall:postinst preremove:prerm postremove:postrm; do install "$from/${pair%:*}.sh" "deb/DEBIAN/${pair#*:}"; done
	printf 'Package: sallyport\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' "$1" > deb/DEBIAN/control
	dpkg-deb -Znone --build deb "dist/sallyport_$1_amd64.deb"`

func (d *dmz) buildPackage(version string) {
	if out, err := exec.Command("sh", "-ec", packageScript, d.dir, version).CombinedOutput(); err != nil {
		d.t.Fatalf("build the package: %v: %s", err, out)
	}
}

// follow runs a part of the guide, with further Helm values. Its ssh enters the host's namespaces.
func (d *dmz) follow(text string, values ...string) {
	d.t.Helper()
	d.must(d.tryToFollow(text, values...))
}

func (d *dmz) tryToFollow(text string, values ...string) error {
	d.t.Helper()
	ssh := "#!/bin/sh\ncase $1 in\n"
	for _, j := range dmzHosts {
		pid, err := d.machines.Pid(j)
		d.must(err)
		ssh += fmt.Sprintf("root@%s) pid=%s;;\n", hostName(j), pid)
	}
	ssh += "*) exit 255;;\nesac\nshift\nexec env -i PATH=/usr/sbin:/usr/bin nsenter --target $pid --all sh -c \"$*\"\n"
	file := filepath.Join(d.dir, "part.md")
	d.must(os.WriteFile(filepath.Join(d.dir, "bin", "ssh"), []byte(ssh), 0o755))
	d.must(os.WriteFile(file, []byte(text), 0o644))
	values = slices.Insert(values, 0, "image.repository="+cluster.Repository, "image.tag="+cluster.Tag, "gateway.outsideAPI.server="+d.API.URL)
	return guide.Reader{
		Dir: d.dir, Patience: await.Limit, Tell: d.t.Logf,
		Env:     []string{"CHART=charts/sallyport --set " + strings.Join(values, ","), "PATH=" + filepath.Join(d.dir, "bin") + ":" + d.API.Tool("") + ":" + os.Getenv("PATH")},
		Command: func(_, name string, args ...string) (*exec.Cmd, error) { return d.API.Shell(name, args...), nil },
	}.Read(d.ctx, file)
}

func (d *dmz) on(j int, script string) string {
	d.t.Helper()
	out, err := d.machines.Run(d.ctx, j, script)
	d.must(err)
	return out
}

// prints waits until a command of the kubectl plugin prints all the texts.
func (d *dmz) prints(command string, texts ...string) {
	d.t.Helper()
	d.await(func() error {
		said, err := d.API.Kubectl(d.ctx, "", strings.Fields("sallyport "+command)...)
		for _, text := range texts {
			if !strings.Contains(fmt.Sprint(said, err), text) {
				return fmt.Errorf("%s does not print %q: %s%v", command, text, said, err)
			}
		}
		d.t.Logf("%s:\n%s", command, said)
		return nil
	})
}
