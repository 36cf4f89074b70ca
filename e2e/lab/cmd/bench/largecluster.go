package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/bigapi"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
)

const (
	// workerNode has no gateway.
	workerNode = 4
	// unselectedChurn ends before the apply that follows 30 s without any.
	unselectedChurn = 15 * time.Second
)

// largeCluster is a lab whose programs believe that they are in a large cluster, and what was measured there. A figure by
// role is that of the costliest process.
type largeCluster struct {
	*world
	clusterShape
	api    *bigapi.Server
	source []string // the flags for api

	startCPU, churnCPU, peak                 map[lab.Role]float64
	needlessApplies, elections, statusWrites float64
	newPods                                  trials
	stalls                                   standstills
}

func (b *bench) measureCluster(ctx context.Context, shape clusterShape) (_ *largeCluster, err error) {
	w, err := b.up("s", lab.Options{Nodes: workerNode, GatewayNodes: []int{1, 2, 3}, PodsPerNode: -1, FairCPU: true})
	if err != nil {
		return nil, err
	}
	c := &largeCluster{
		world: w, clusterShape: shape, api: bigapi.New(shape.nodes),
		startCPU: map[lab.Role]float64{}, churnCPU: map[lab.Role]float64{}, peak: map[lab.Role]float64{},
	}
	c.api.Shared = shape.shared
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w\n%s", err, w.LogTails(10))
		}
		err = errors.Join(err, w.Close(), c.api.Close())
	}()
	progress("scale: %s: starting", shape.title)
	if c.source, err = c.api.ServeIn(c.Lab); err != nil {
		return nil, err
	}
	if err := c.startPrograms(); err != nil {
		return nil, err
	}
	if err := c.connect(); err != nil {
		return nil, err
	}
	progress("scale: %s: churn", shape.title)
	if err := c.underChurn(ctx, b.trials); err != nil {
		return nil, err
	}
	for _, p := range c.programs() {
		_, peak, err := memoryOf(p.Pid)
		if err != nil {
			return nil, err
		}
		c.peak[p.Role] = max(c.peak[p.Role], peak)
	}
	return c, nil
}

// startPrograms starts one program after the other, and waits for the first status of every route.
func (c *largeCluster) startPrograms() error {
	flags, err := c.Runtime(workerNode).Install()
	err = errors.Join(err, c.startOne(lab.Agent, workerNode, flags...))
	for _, j := range c.Options.GatewayNodes {
		if err == nil {
			err = errors.Join(c.startOne(lab.Agent, j), c.startOne(lab.Gateway, j))
		}
	}
	if err != nil {
		return err
	}
	return lab.Await(patience, func() error {
		if n := c.api.StatusWrites.Load(); n < bigapi.Routes {
			return fmt.Errorf("only %d routes have a status", n)
		}
		return nil
	})
}

func (c *largeCluster) startOne(role lab.Role, j int, args ...string) error {
	p, err := c.Start(role, j, append(args, c.source...)...)
	if err != nil {
		return err
	}
	err = lab.Await(4*patience, func() error { // asking the program would add to its CPU time
		if !strings.Contains(read(p.Log), " in place") {
			return fmt.Errorf("the rules of the %s on n%d are not in place", role, j)
		}
		return nil
	})
	c.startCPU[role] = max(c.startCPU[role], processTime(p.Pid))
	return err
}

// connect gives a lasting pod on the worker node the connections.
func (c *largeCluster) connect() error {
	if c.connections == 0 {
		return nil
	}
	const name = "busy"
	if _, _, err := c.arrive(name); err != nil {
		return err
	}
	connections, err := newCloner(c.world, name, workerNode, lab.PublicAddr)
	if err != nil {
		return err
	}
	return connections.add(nil, c.connections)
}

// underChurn replaces pods of all namespaces, and then only unselected pods.
func (c *largeCluster) underChurn(ctx context.Context, newPods int) error {
	saw, err := witness.Start()
	if err != nil {
		return err
	}
	defer saw.Stop()
	c.elections, err = c.growthOf(ctx, "sallyport_vip_term", func() (err error) {
		if err := errors.Join(c.churn(ctx, newPods), wait(ctx, settling)); err != nil {
			return err
		}
		c.needlessApplies, err = c.growthOf(ctx, "sallyport_apply_seconds_count", func() error {
			briefly, cancel := context.WithTimeout(ctx, unselectedChurn)
			defer cancel()
			c.api.Churn(briefly, false)
			return ctx.Err()
		})
		return err
	})
	c.stalls = witnessed(saw)
	return err
}

// growthOf returns the most by which a gateway's metric grows while do runs.
func (c *largeCluster) growthOf(ctx context.Context, metric string, do func() error) (most float64, err error) {
	value := func(j int) (v float64) {
		_, body, failed := c.Get(ctx, lab.Gateway, j, "/metrics")
		_, rest, _ := strings.Cut(string(body), "\n"+metric)
		_, rest, _ = strings.Cut(rest, " ")
		if _, missing := fmt.Sscan(rest, &v); missing != nil {
			err = errors.Join(err, failed, fmt.Errorf("read %s on n%d: %w", metric, j, missing))
		}
		return v
	}
	before := map[int]float64{}
	for _, j := range c.Options.GatewayNodes {
		before[j] = value(j)
	}
	err = errors.Join(err, do())
	for j, was := range before {
		most = max(most, value(j)-was)
	}
	return most, err
}

// churn measures the CPU time and the status writes, and then starts real pods.
func (c *largeCluster) churn(ctx context.Context, newPods int) error {
	var churning sync.WaitGroup
	defer churning.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	churning.Go(func() { c.api.Churn(ctx, true) })
	err := wait(ctx, settling)
	before := map[*lab.Program]float64{}
	for _, p := range c.programs() {
		before[p] = processTime(p.Pid)
	}
	writes := c.api.StatusWrites.Load()
	const window = 2 * idleTime
	err = errors.Join(err, wait(ctx, window))
	c.statusWrites = float64(c.api.StatusWrites.Load()-writes) / window.Seconds()
	for p, was := range before {
		c.churnCPU[p.Role] = max(c.churnCPU[p.Role], (processTime(p.Pid)-was)/window.Seconds())
	}
	for n := 0; n < newPods && err == nil; n++ {
		err = errors.Join(c.startPod(fmt.Sprint("new-", n)), wait(ctx, time.Second))
	}
	return err
}

// startPod measures a new pod, and deletes it. So each pod has the address of the one before.
func (c *largeCluster) startPod(name string) error {
	object, took, err := c.arrive(name)
	if err != nil {
		return err
	}
	defer c.api.SendPod(watch.Deleted, object)
	c.newPods.add(took)
	return c.RemovePod(name)
}

// arrive does what a kubelet and the CNI plugin do, and measures the time from the plugin's call until the partner has
// answered the pod. The API never shows the pod's address.
func (c *largeCluster) arrive(name string) (object *corev1.Pod, took time.Duration, err error) {
	p, err := c.AddPod(lab.PodSpec{Name: name, Node: workerNode, Unlisted: true})
	if err != nil {
		return nil, 0, err
	}
	object = bigapi.Pod(bigapi.Namespace(0), name, lab.NodeName(workerNode))
	c.api.SendPod(watch.Added, object)
	began := time.Now()
	c.Runtime(workerNode).Plugin().Announce(cluster.Arrival{UID: string(object.UID), Addrs: []netip.Addr{p.Addr}})
	as, err := c.SeenAs(name, lab.PublicAddr, patience)
	if err == nil && as != c.Options.VIPs[0] {
		err = fmt.Errorf("%s is seen as %s", name, as)
	}
	return object, time.Since(began), err
}
