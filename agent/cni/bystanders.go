package cni

import (
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/atomicfile"
)

const (
	bystandersFile = "bystanders.json"
	pluginLock     = "plugin.lock" // locked by a call of the plugin that changes the bystanders
	agentLock      = "agent.lock"  // locked by whoever may write the agent's tables and BPF maps
)

// viewLag is how long a current view may take to show a pod.
const viewLag = time.Minute

// Bystander is a pod that has started without the agent's yes. The plugin notes it until the pod's sandbox is deleted. The view may
// lack its addresses, or still show them for pods from before a reboot.
type Bystander struct {
	cluster.Arrival
	Sandbox string    `json:"sandbox"`
	Started time.Time `json:"started"`
	Boot    string    `json:"boot"`
}

// Bystanders returns the notes of this boot. Without them, the node only holds those pods as unknown ones.
func (c PluginConf) Bystanders() (all []Bystander) {
	if readJSON(filepath.Join(c.RunDir, bystandersFile), &all) != nil {
		return nil
	}
	boot := bootID()
	return slices.DeleteFunc(all, func(b Bystander) bool { return b.Boot != boot })
}

// NoteBystander adds a note. Before that, it calls guard with all noted addresses and the new ones. No other call of the plugin
// changes the notes meanwhile.
func (c PluginConf) NoteBystander(pod cluster.Arrival, sandbox string, guard func(addrs []netip.Addr) error) error {
	return c.editBystanders(func(all []Bystander) ([]Bystander, error) {
		all = append(all, Bystander{Arrival: pod, Sandbox: sandbox, Started: time.Now(), Boot: bootID()})
		var addrs []netip.Addr
		for _, b := range all {
			addrs = append(addrs, b.Addrs...)
		}
		return all, guard(cluster.SortedAddrs(addrs))
	})
}

// ForgetBystanders removes the note of a sandbox, and those of the earlier pods with one of the addresses.
func (c PluginConf) ForgetBystanders(sandbox string, addrs []netip.Addr) error {
	isGone := func(b Bystander) bool { return b.Sandbox == sandbox || overlap(b.Addrs, addrs) }
	if !slices.ContainsFunc(c.Bystanders(), isGone) {
		return nil
	}
	return c.editBystanders(func(all []Bystander) ([]Bystander, error) { return slices.DeleteFunc(all, isGone), nil })
}

func (c PluginConf) editBystanders(edit func([]Bystander) ([]Bystander, error)) error {
	unlock, err := c.lock(pluginLock, unix.LOCK_EX)
	if err != nil {
		return err
	}
	defer unlock()
	all, err := edit(c.Bystanders())
	if err != nil {
		return err
	}
	text, _ := json.Marshal(all) // all its types can be encoded
	return atomicfile.WriteUnsynced(filepath.Join(c.RunDir, bystandersFile), 0o600, text)
}

// LockOutAgent keeps an agent from starting until unlock is called. The error is unix.EWOULDBLOCK if one runs.
func (c PluginConf) LockOutAgent() (unlock func(), _ error) {
	return c.lock(agentLock, unix.LOCK_EX|unix.LOCK_NB)
}

// LockOutPlugin keeps the plugin from writing the agent's tables and BPF maps, until unlock is called.
func (g *Gate) LockOutPlugin() (unlock func()) {
	if g.cfg.Enabled() {
		if unlock, err := g.conf.lock(agentLock, unix.LOCK_EX); err == nil { // Listen reports a run directory that cannot be used
			return unlock
		}
	}
	return func() {}
}

func (c PluginConf) lock(name string, how int) (unlock func(), _ error) {
	if err := os.MkdirAll(c.RunDir, 0o755); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(filepath.Join(c.RunDir, name), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	unlock = func() { _ = file.Close() }
	if err := unix.Flock(int(file.Fd()), how); err != nil {
		unlock()
		return nil, &os.PathError{Op: "lock", Path: file.Name(), Err: err}
	}
	return unlock, nil
}

// Bystanders returns the noted pods that the agent must treat as known. It leaves out a container without a UID, which is known
// only if a Pod has its address. If the view is current, it also leaves out a pod that was deleted by force, and still runs.
func (g *Gate) Bystanders(pods []cluster.Pod, viewIsCurrent bool) (known []cluster.Arrival) {
	if !g.cfg.Enabled() {
		return nil
	}
	for _, b := range g.conf.Bystanders() {
		listed := slices.ContainsFunc(pods, func(p cluster.Pod) bool { return p.UID == b.UID })
		deleted := !listed && viewIsCurrent && time.Since(b.Started) > viewLag
		if b.UID != "" && !deleted {
			known = append(known, b.Arrival)
		}
	}
	return known
}
