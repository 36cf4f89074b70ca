package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// managerMounts hide the machine's own services. With a read-only /sys, the managers do not wait for udev.
const managerMounts = `
mount -t tmpfs run /run
mount -o remount,bind,ro /sys
mkdir /run/dbus
cat > /run/dbus/bus.conf <<END
<busconfig>
  <type>system</type>
  <listen>unix:path=/run/dbus/system_bus_socket</listen>
  <policy context="default"><allow user="*"/><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy>
</busconfig>
END
dbus-daemon --config-file=/run/dbus/bus.conf --fork # without service directories, it starts no other program
ip link set eth0 down # as at boot
ip address flush dev eth0
`

// networkManagers give eth0 a static profile with an address, a default route and an ip rule in each family.
var networkManagers = []struct{ name, need, script string }{
	{"NetworkManager", "NetworkManager:network-manager", `
mount -t tmpfs etc /etc/NetworkManager
mount -t tmpfs lib /var/lib/NetworkManager
cd /etc/NetworkManager
cat > NetworkManager.conf <<END
[main]
# The node shares /etc/resolv.conf with the machine.
rc-manager=unmanaged
[keyfile]
# On a host, udev's rules exclude veths, and CNIs ask to exclude their bridge.
unmanaged-devices=interface-name:cni0;interface-name:lxc*
[device-eth0]
# The lab's NIC is a veth.
match-device=interface-name:eth0
managed=1
END
mkdir system-connections
umask 077
cat > system-connections/eth0.nmconnection <<END
[connection]
id=eth0
type=ethernet
interface-name=eth0
[ipv4]
method=manual
address1=$ADDRESS/24,$ROUTER
routing-rule1=priority 1000 from $ADDRESS table 100
[ipv6]
method=manual
# Both labs need the same link-local address.
addr-gen-mode=eui64
address1=$ADDRESS6/120,$ROUTER6
routing-rule1=priority 1000 from $ADDRESS6 table 100
END
NetworkManager --debug
`},
	{"systemd-networkd", "/lib/systemd/systemd-networkd:systemd", `
mount -t tmpfs etc /etc/systemd
mkdir /etc/systemd/network /run/systemd
cat > /etc/systemd/network/10-eth0.network <<END
[Match]
Name=eth0
[Network]
Address=$ADDRESS/24
Address=$ADDRESS6/120
Gateway=$ROUTER
Gateway=$ROUTER6
[RoutingPolicyRule]
Family=both
Priority=1000
Table=100
END
/lib/systemd/systemd-networkd
`},
}

// The links of all nodes go down and up, as when a switch reboots. Real network managers take the addresses away, and
// must bring them back.
func TestUntouchedAfterALinkWasDown(t *testing.T) {
	if testing.Short() {
		t.Skip("it needs NetworkManager and systemd-networkd: make test-all AREA=labs")
	}
	t.Parallel()
	for _, manager := range networkManagers {
		t.Run(manager.name, func(t *testing.T) {
			tw := newTwins(t, lab.Options{})
			if out, err := exec.Command("deps/install.sh", manager.need, "dbus-daemon:dbus-daemon").CombinedOutput(); err != nil {
				t.Fatalf("install %s: %v: %s", manager.name, err, out)
			}
			tw.onNodes(func(l *lab.Lab, j int) error {
				addr := lab.OutsideAddr(j)
				router := lab.OutsideAddr(254)
				variables := fmt.Sprintf("ADDRESS=%s ADDRESS6=%s ROUTER=%s ROUTER6=%s", addr, lab.Twin(addr), router, lab.Twin(router))
				// The shell stays the first process. A manager that changes its user would lose the signal of --kill-child.
				_, err := l.StartDaemon(lab.NodeName(j), manager.name,
					"unshare", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", variables+managerMounts+manager.script+"exit")
				return err
			})
			awaitProfiles(tw.plain, true)
			awaitProfiles(tw.with, true)
			tw.begin()
			tw.with.await(tw.sameHosts)

			tw.onNodes((*lab.Lab).CutOutside)
			awaitProfiles(tw.plain, false)
			awaitProfiles(tw.with, false)
			tw.editRoutes() // every program applies its state to a node without addresses
			if err := lab.Await(await.Limit, tw.sameHosts); err != nil {
				t.Errorf("while the links are down: %v", err)
			}

			tw.onNodes((*lab.Lab).Restore)
			awaitProfiles(tw.plain, true)
			tw.with.await(tw.sameHosts)
			tw.awaitSteering()
			tw.with.await(tw.sameHosts)
		})
	}
}

// awaitProfiles waits until all nodes have their managers' addresses and default routes, or until none has any.
func awaitProfiles(w *world, active bool) {
	w.t.Helper()
	for _, j := range w.ClusterNodes() {
		w.await(func() error {
			own, err := hostsOwn(w.Lab, j)
			if err != nil {
				return err
			}
			for _, f := range families {
				for _, part := range []string{fmt.Sprintf("local %s dev eth0", f.node(j)), fmt.Sprintf("default via %s dev eth0 proto static", f.node(254))} {
					if slices.ContainsFunc(own, func(line string) bool { return strings.Contains(line, part) }) != active {
						return fmt.Errorf("n%d has %q: %t, want %t:\n%s", j, part, !active, active, strings.Join(own, "\n"))
					}
				}
			}
			return nil
		})
	}
}
