package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	reusedRoute = "reused"
	// newPodLag is how long after a pod's deletion a standby learns of the next pod at that address.
	newPodLag = 4 * time.Second
)

// reuseAddress gives a deleted pod's address to a pod that connects at once. One standby learns of the deletion before that, and
// the other afterwards. The connections must survive a handover.
func (r *editsRun) reuseAddress(ctx context.Context) error {
	w, vip := r.world, siteVIPs[0]
	labels := map[string]string{"app": reusedRoute}
	former, err := w.AddPod(lab.PodSpec{Name: "former", Node: workerNode, Labels: labels})
	if err != nil {
		return err
	}
	err = writeRoute(w.Lab, reusedRoute, spec{
		"vips": []netip.Addr{vip}, "namespaceSelector": spec{}, "podSelector": spec{"matchLabels": labels},
		"destinations": []spec{{"cidr": netip.PrefixFrom(bankAddr, 32)}},
	})
	formerFile, nextFile := w.Manifests.Path("Pod", "default", former.Name), w.Manifests.Path("Pod", "default", "next")
	for _, dir := range r.dirs {
		err = errors.Join(err, copyManifest(w.Manifests.Path("EgressRoute", "", reusedRoute), dir), copyManifest(formerFile, dir))
	}
	if err != nil {
		return err
	}
	if _, err := r.connectAs(ctx, former.Name, vip); err != nil {
		return err
	}
	holder, _, err := w.holder(ctx, vip)
	if err := errors.Join(err, w.RemovePod(former.Name)); err != nil {
		return err
	}
	if _, err := w.AddPod(lab.PodSpec{Name: "next", Node: workerNode, Addr: former.Addr, Labels: labels}); err != nil {
		return err
	}
	// The directories of the gateways come first in r.dirs.
	early, late := r.dirs[holder%len(gatewayNodes)], r.dirs[(holder+1)%len(gatewayNodes)]
	for _, dir := range r.dirs {
		if dir != late {
			err = errors.Join(err, copyManifest(formerFile, dir))
		}
		if dir != early && dir != late {
			err = errors.Join(err, copyManifest(nextFile, dir))
		}
	}
	reconcile.Pause(ctx, newPodLag/2) // the pod starts, and the holder ends the former pod's connections
	calls, connectErr := r.connectAs(ctx, "next", vip)
	err = errors.Join(err, connectErr, copyManifest(formerFile, late))
	reconcile.Pause(ctx, newPodLag)
	if err := errors.Join(err, copyManifest(nextFile, early), copyManifest(nextFile, late)); err != nil {
		return err
	}
	return r.handOverWith(ctx, vip, calls)
}

// connectAs opens waiting connections of a pod, once they get the VIP. SNAT changes the port of one of them.
func (r *editsRun) connectAs(ctx context.Context, pod string, vip netip.Addr) (calls []*call, err error) {
	l := line{from: pod, port: clientsPort, to: bankAddr, dialled: bankAddr, protocol: "TCP"}
	err = r.within(ctx, time.Now(), func() error {
		calls = []*call{r.dial(ctx, l, onlyReads), r.dial(ctx, l, onlyReads)}
		return r.world.await(ctx, noticeablePause, func() error {
			for _, c := range calls {
				if s := c.state(); !slices.Equal(s.sources, []netip.Addr{vip}) {
					return fmt.Errorf("%s has the sources %v, and the error %v", c, s.sources, s.err)
				}
			}
			return nil
		})
	})
	return calls, err
}

// handOverWith hands the VIP over once its standbys are in sync, and demands that the calls still hear the partner.
func (r *editsRun) handOverWith(ctx context.Context, vip netip.Addr, calls []*call) error {
	w := r.world
	if err := w.await(ctx, wholeWithin, w.inStep(ctx), func() error { return w.handOverTo(ctx, vip, anyNode) }); err != nil {
		return err
	}
	woken := time.Now()
	r.server.wake()
	return r.within(ctx, woken, func() error {
		for _, c := range calls {
			if s := c.state(); s.err != nil || s.answered.Before(woken) {
				return fmt.Errorf("%s has not survived the handover, with the error %v", c, s.err)
			}
		}
		return nil
	})
}

// copyManifest makes a program's directory have the file as the lab's manifests have it, or lack it too.
func copyManifest(file, dir string) error {
	to, next := filepath.Join(dir, filepath.Base(file)), dir+".next"
	want, _ := os.ReadFile(file) // a missing file is a deleted object
	switch has, _ := os.ReadFile(to); {
	case bytes.Equal(has, want):
		return nil
	case want == nil:
		return os.Remove(to)
	}
	return errors.Join(os.WriteFile(next, want, 0o644), os.Rename(next, to))
}
