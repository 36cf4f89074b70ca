package lab

import (
	"bufio"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
)

// cloudTest is a cloud without Sallyport, whose nodes can all send with their VIPs or anchors.
type cloudTest struct {
	*Lab
	t *testing.T
}

func TestCloudPassesOnlyTheGatewayThatHasTheAddress(t *testing.T) {
	vips := []netip.Addr{vip, Twin(vip)} // one with an anchor, and one that is routed
	c := cloudTest{Test(t, Options{Prefix: "spltw", Cloud: &CloudOptions{NAT: true}, Nodes: 2, PodsPerNode: 1, VIPs: vips}), t}
	for j := 1; j <= 2; j++ {
		c.ip(j, "address", "add", Twin(vip).String(), "dev", "lo")
		c.ip(j, "rule", "add", "from", c.SourceOf(vip, j).String(), "table", "9")
		c.ip(j, "route", "add", "default", "via", host(c.anchors(j)[0], 1).String(), "table", "9")
	}
	await.Until(t, func() error {
		_, err := c.Exec("pod-1-1", "ping", "-c1", "-W1", host(PodCIDR(2), firstPod).String())
		return err
	})
	for _, v := range vips {
		c.sends(1, v)
		c.dropped(func(d CloudDrops) uint64 { return d.Foreign }, func() { _, _ = c.send(2, v, time.Millisecond) })
		c.exits(moverElsewhere, 2, "check", v)
		c.exits(moverDone, 2, "move", v)
		c.exits(moverDone, 2, "check", v)
		c.sends(2, v)
		await.Until(t, func() error { return onlyIf(!c.Cloud.Moving(v)) })
		c.dropped(func(d CloudDrops) uint64 { return d.Foreign }, func() { _, _ = c.send(1, v, time.Millisecond) })

		c.must(c.SetStatefulFirewall(true))
		c.sends(2, v)
		c.dropped(func(d CloudDrops) uint64 { return d.Firewall }, func() { _, _ = c.Dial(PartnerHost, netip.AddrPortFrom(v, 80), time.Millisecond) })
		c.must(c.SetStatefulFirewall(false))
	}
	c.dropped(func(d CloudDrops) uint64 { return d.Inside }, func() { _, _ = c.Dial("n1", netip.AddrPortFrom(vip, 80), time.Millisecond) })

	c.Cloud.Fail(1)
	c.exits(moverFailed, 1, "move", vip)
	c.Cloud.Fail()
	held, mover := c.Cloud.HoldNextMove(), c.mover(1, "move", vip)
	c.must(mover.Start())
	await.From(t, held.Arrived)
	c.must(mover.Process.Kill())
	_ = mover.Wait()
	if at := c.Cloud.Assigned(vip); at != 2 {
		t.Errorf("a failed move and a held one have assigned the VIP to node %d", at)
	}
	held.Land()
	c.sends(1, vip)
}

func onlyIf(ok bool) error {
	if !ok {
		return errors.New("not yet")
	}
	return nil
}

func (c cloudTest) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c cloudTest) ip(j int, args ...string) {
	c.t.Helper()
	_, err := c.Exec(NodeName(j), "ip", args...)
	c.must(err)
}

// send connects from node j to the partner, and returns the source that the partner saw.
func (c cloudTest) send(j int, vip netip.Addr, timeout time.Duration) (netip.Addr, error) {
	conn, err := c.dial(NodeName(j), netip.AddrPortFrom(c.SourceOf(vip, j), 0), netip.AddrPortFrom(inFamilyOf(vip, PartnerAddr), TCPPort), timeout)
	if err != nil {
		return netip.Addr{}, err
	}
	defer conn.Close()
	source, err := readSource(bufio.NewReader(conn))
	return source.Addr(), err
}

func (c cloudTest) sends(j int, vip netip.Addr) {
	c.t.Helper()
	await.Until(c.t, func() error {
		got, err := c.send(j, vip, 100*time.Millisecond)
		if err == nil && got != vip {
			c.t.Errorf("the partner sees node %d as %s, want %s", j, got, vip)
		}
		return err
	})
}

// dropped repeats an action until a counter of the cloud has grown.
func (c cloudTest) dropped(counter func(CloudDrops) uint64, action func()) {
	c.t.Helper()
	before, err := c.CloudDrops()
	c.must(err)
	await.Until(c.t, func() error {
		action()
		now, err := c.CloudDrops()
		return errors.Join(err, onlyIf(counter(now) > counter(before)))
	})
}

func (c cloudTest) mover(j int, verb string, vip netip.Addr) *exec.Cmd {
	ns, err := c.Namespace(NodeName(j))
	c.must(err)
	cmd := ns.Command(c.moverPath(), verb)
	cmd.Env = []string{"VIP=" + vip.String(), fmt.Sprint("VIP_SOURCE=", c.SourceOf(vip, j)), "VIP_INTERFACE=eth1", "VIP_NODE=" + NodeName(j)}
	return cmd
}

func (c cloudTest) exits(want, j int, verb string, vip netip.Addr) {
	c.t.Helper()
	cmd := c.mover(j, verb, vip)
	if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want {
		c.t.Errorf("%s of %s on node %d: %v, want exit status %d: %s", verb, vip, j, err, want, out)
	}
}
