package main

import "fmt"

// drivers has the kernel module for each of QEMU's NIC models.
var drivers = map[string]string{"virtio-net": "virtio_net", "vmxnet3": "vmxnet3", "e1000e": "e1000e"}

// nicArguments returns QEMU's arguments for the NICs. The nth has the MAC 52:54:00:00:n:00, and its cable ends in the same
// machine, at a virtio-net device with the MAC 52:54:00:00:n:01.
func nicArguments(models []string) (args []string) {
	for i, model := range models {
		for end, device := range []string{model, "virtio-net"} {
			id := fmt.Sprintf("nic%d-%d", i, end)
			args = append(args, "-netdev", fmt.Sprintf("hubport,id=%s,hubid=%d", id, i),
				"-device", fmt.Sprintf("%s,netdev=%s,romfile=,mac=52:54:00:00:%02x:%02x", device, id, i+1, end))
		}
	}
	return args
}

// loadDrivers returns the guest's commands that load the NICs' drivers. It has no udev to do that.
func loadDrivers(models []string) (lines []string, _ error) {
	for _, model := range models {
		if drivers[model] == "" {
			return nil, fmt.Errorf("--nics %s: give virtio-net, vmxnet3 or e1000e", model)
		}
		lines = append(lines, "/sbin/modprobe -a virtio_net "+drivers[model])
	}
	if len(models) > 0 {
		// On a hub, QEMU 7.2 damages the TSO packets of IPv6: see doc.go.
		lines = append(lines, `for nic in /sys/class/net/eth*; do /sbin/ethtool -K "${nic##*/}" tso off; done`)
	}
	return lines, nil
}
