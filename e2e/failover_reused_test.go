package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// startWithOwnDirectories starts a lab whose gateways have a copy each of the manifests, and returns the copies by node.
func startWithOwnDirectories(t *testing.T) (*world, map[int]string) {
	inAreaImpaired(t)
	w := newWorld(t, lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}, GatewayArgs: unhurried})
	dirs := map[int]string{}
	for _, j := range w.Options.GatewayNodes {
		dirs[j] = filepath.Join(t.TempDir(), "manifests")
		w.must(os.CopyFS(dirs[j], os.DirFS(w.Manifests.Dir)))
		_, err := w.StartGateway(j, "--source", "dir:"+dirs[j])
		w.must(err)
	}
	_, err := w.StartAgent(4)
	w.must(err)
	for _, j := range w.Options.GatewayNodes {
		w.await(w.ready(lab.Gateway, j))
	}
	w.await(w.ready(lab.Agent, 4))
	return w, dirs
}

// deliverPod gives a directory the present manifest of a pod, or removes that of a deleted pod.
func (w *world) deliverPod(name, dir string) {
	w.t.Helper()
	from := w.Manifests.Path("Pod", "default", name)
	to := filepath.Join(dir, filepath.Base(from))
	if text, err := os.ReadFile(from); err != nil {
		w.must(os.Remove(to))
	} else {
		w.must(errors.Join(os.WriteFile(dir+".next", text, 0o644), os.Rename(dir+".next", to)))
	}
}

// One standby learns of the deletion in time, and refuses the new pod's connection. The other learns late, and deletes it.
func TestStandbysWithLateViewsGetTheConnectionsOfAReusedAddress(t *testing.T) {
	w, dirs := startWithOwnDirectories(t)
	holder := w.holder()
	refuses, deletes := otherGateways(holder)
	old, err := w.Pod(selected(4))
	w.must(err)
	has := func(j int) bool { return strings.Contains(fmt.Sprint(w.kept(j)), old.Addr.String()+":") }
	w.seenEventually(old.Name, partner, theVIP)
	w.openWaiting([]string{old.Name}, partner)
	w.inStep(holder, refuses, deletes)
	w.must(w.RemovePod(old.Name))
	w.deliverPod(old.Name, dirs[refuses])
	w.deliverPod(old.Name, dirs[holder])
	await.True(t, "the old pod's connection has ended", func() bool { return !has(holder) && !has(refuses) && !has(deletes) })

	_, err = w.AddPod(lab.PodSpec{Name: "next", Node: 4, Addr: old.Addr, Annotations: old.Annotations})
	w.must(err)
	w.deliverPod("next", dirs[holder])
	await.True(t, "the agent steers the new pod", func() bool {
		said, _ := w.Exec("n4", binary, "trace", "default/next", partner.String()+":443")
		return strings.Contains(said, "route payments") || strings.Contains(said, theVIP.String())
	})
	w.seenEventually("next", partner, theVIP)
	idle := w.openWaiting([]string{"next"}, partner)
	await.True(t, "the late standby has the new connection", func() bool { return has(deletes) })
	w.deliverPod(old.Name, dirs[deletes])
	await.True(t, "the late standby has deleted it", func() bool { return !has(deletes) })
	w.awaitVIP(holder, theVIP, "no standby is in sync", func(v status.VIP) bool {
		standbys := v.Replication.Standbys
		return len(standbys) == 2 && !slices.ContainsFunc(standbys, func(s status.Standby) bool { return s.InSync })
	})

	for _, j := range []int{refuses, deletes} {
		w.deliverPod("next", dirs[j])
		w.awaitVIP(j, theVIP, "in sync", func(v status.VIP) bool { return v.Replication.InSync })
	}
	w.inStep(holder, refuses, deletes)
	w.await(func() error {
		_, err := w.handOver(holder)
		return err
	})
	w.hearsThePartner(idle)
}

// A standby asks for a connection again only two seconds after it has deleted it, because the holder usually deletes it too.
func TestANewHolderRestoresWhatItHasJustDeleted(t *testing.T) {
	w, dirs := startWithOwnDirectories(t)
	pod := selected(4)
	for attempt := range 5 { // on a slow machine, the snapshot may come before the handover
		next := fmt.Sprint("next-", attempt)
		if w.handOverToALateStandby(dirs, pod, next) {
			return
		}
		pod = next
	}
	t.Error("each time, a snapshot has brought the connection back before the handover")
}

// handOverToALateStandby gives a pod's address to a new pod, and hands over to a standby that has just deleted the new pod's
// connection. It reports whether the standby got the connection back without a snapshot.
func (w *world) handOverToALateStandby(dirs map[int]string, from, to string) (restored bool) {
	t := w.t
	holder := w.holder()
	late, other := otherGateways(holder)
	old, err := w.Pod(from)
	w.must(err)
	has := func(j int) bool { return strings.Contains(fmt.Sprint(w.kept(j)), old.Addr.String()+":") }
	w.seenEventually(old.Name, partner, theVIP)
	w.openWaiting([]string{old.Name}, partner)
	w.inStep(holder, late, other)
	w.must(w.RemovePod(old.Name))
	_, err = w.AddPod(lab.PodSpec{Name: to, Node: 4, Addr: old.Addr, Annotations: old.Annotations})
	w.must(err)
	replacePod := func(j int) {
		w.deliverPod(to, dirs[j])
		w.deliverPod(old.Name, dirs[j])
	}
	replacePod(holder)
	replacePod(other)
	await.True(t, "the old pod's connection has ended", func() bool { return !has(holder) })
	await.True(t, "the agent steers the new pod", func() bool {
		said, _ := w.Exec("n4", binary, "trace", "default/"+to, partner.String()+":443")
		return strings.Contains(said, "route payments") || strings.Contains(said, theVIP.String())
	})
	w.seenEventually(to, partner, theVIP)
	idle := w.openWaiting([]string{to}, partner)
	await.True(t, "the late standby has the new connection", func() bool { return has(late) })
	snapshots := func() uint64 { return w.status(lab.Gateway, holder).VIPs[0].Replication.Snapshots }
	before := snapshots()
	replacePod(late)
	await.True(t, "the late standby has deleted it", func() bool { return !has(late) || snapshots() > before })
	w.await(func() error {
		_, err := w.handOver(holder, "--to", lab.NodeName(late))
		return err
	})
	w.awaitHolder(late)
	restored = snapshots() == before
	await.True(t, "the new holder has the connection", func() bool { return has(late) })
	w.hearsThePartner(idle)
	return restored
}
