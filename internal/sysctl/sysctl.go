// Package sysctl reads the kernel's settings, and writes those of Sallyport's own devices. It acts in the network namespace of
// the calling thread. A name is a path below /proc/sys, because an interface's name may contain dots.
package sysctl

import (
	"fmt"
	"os"
)

// Read returns a setting as the kernel prints it, with its newline.
func Read(name string) ([]byte, error) { return os.ReadFile("/proc/sys/" + name) }

// Scan parses the fields of a setting, as fmt.Sscan does.
func Scan(name string, into ...any) error {
	text, err := Read(name)
	if err == nil {
		_, err = fmt.Sscan(string(text), into...)
	}
	if err != nil {
		return fmt.Errorf("read sysctl %s: %w", name, err)
	}
	return nil
}

// Int returns a setting that is one number.
func Int(name string) (value int, err error) {
	err = Scan(name, &value)
	return value, err
}

// OfDevice returns an IPv4 setting of an interface, or of "all".
func OfDevice(device, setting string) (int, error) {
	return Int("net/ipv4/conf/" + device + "/" + setting)
}

// Effective returns the larger of an interface's IPv4 setting and that of "all", which is how the kernel applies
// arp_ignore and rp_filter (IN_DEV_MAXCONF).
func Effective(device, setting string) (int, error) {
	all, err := OfDevice("all", setting)
	if err != nil {
		return 0, err
	}
	own, err := OfDevice(device, setting)
	return max(all, own), err
}
