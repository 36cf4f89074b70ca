package k8s

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/cluster/traffic"
	"github.com/sallyport/sallyport/e2e/lab"
)

// TestOutsideGateways follows docs/networks/outside.md. One connection of each node lasts from the installation to the upgrade.
func TestOutsideGateways(t *testing.T) {
	d := startDMZ(t)
	zone := lab.NewZone()
	d.must(zone.Serve(d.Lab, lab.PartnerHost, netip.AddrPortFrom(public, 53)))
	defer zone.Close()
	nodes := d.everyNode()
	var l *load
	quiet := func() { d.prints("status", "3 of 3 gateways ready", "2 of 2 agents ready", "No problems.") }
	cutHolder := func() (dead, successor int) {
		dead = d.holder(dmzHosts...)
		d.must(d.machines.CutPower(dead))
		successor = d.holder(slices.DeleteFunc(slices.Clone(dmzHosts), func(j int) bool { return j == dead })...)
		l.goesOn(nodes...)
		return dead, successor
	}

	d.step("install", func() {
		d.firewall("198.51.100.3-198.51.100.5")
		d.buildPackage("0.90.0")
		d.follow(d.section("2.") + d.section("3."))
		d.apply(strings.NewReplacer(theVIP.String(), dmzVIP.String(), "{cidr: 203.0.113.0/24}", `{cidr: 203.0.113.5/32}, {host: "*.pay.example", ports: [{port: 8443}]}`).Replace(payments))
		d.kubectl("wait", "egressroute/payments", "--for=condition=Ready", "--timeout=10m")
		l = d.load()
	})
	d.step("options of the script", func() {
		for command, want := range map[string]string{
			"examples/outside-files.sh gw9":                                                 "gw9 is not in the Helm value gateway.outside",
			"NAMESPACE=default examples/outside-files.sh gw1":                               "namespace default has no release",
			"SERVER=https://api.invalid examples/outside-files.sh gw1 | tar -xO kubeconfig": "server: https://api.invalid",
		} {
			if said, _ := d.API.Shell("env", "-C", d.dir, "sh", "-c", command).CombinedOutput(); !strings.Contains(string(said), want) {
				d.t.Errorf("%s prints %s, want %s", command, said, want)
			}
		}
	})
	d.step("new pod", func() { // the API has no address of a pod until its hook has ended
		d.apply(fmt.Sprintf(eager, "eager", "payments", "n1", cluster.PodImage, partner, fmt.Sprintf("postStart: {exec: {command: [/pod, call, %s, %s]}}", partner, dmzVIP)))
		d.kubectl("wait", "pod/eager", "--for=condition=Ready", "--timeout=10m")
		d.await(func() error {
			events := d.kubectl("get", "events")
			if strings.Contains(events, "FailedPostStartHook") {
				d.t.Fatal("the postStart hook did not reach the partner from the VIP")
			}
			if !strings.Contains(events, "egressroute/payments") || !strings.Contains(events, "Steered") {
				return fmt.Errorf("the route or the pods have no event: %s", events)
			}
			return nil
		})
		d.kubectl("delete", "pod", "eager")
	})
	d.step("FQDN and callback", func() {
		zone.Set("eu1.pay.example", public.String())
		pods := fmt.Sprintf(connector, "till", "payments", cluster.Shell, "eu1.pay.example")
		d.apply(strings.Replace(pods, "dnsConfig: {", fmt.Sprintf("dnsPolicy: None\n      dnsConfig: {nameservers: [%s], ", public), 1))
		d.kubectl("rollout", "status", "daemonset", "till", "--timeout=10m")
		d.heardAs("till", func(pod) netip.Addr { return dmzVIP })
		d.kubectl("delete", "daemonset", "till")
		d.apply(fmt.Sprintf(answering, "default", l.app.name, 443, traffic.Port))
		d.await(func() error {
			c, err := d.Lab.Call(partner, netip.AddrPortFrom(dmzVIP, 443), time.Second)
			if err == nil {
				err = c.Close()
			}
			return err
		})
	})
	d.step("tools", func() {
		quiet()
		d.prints("doctor", "0 findings; 5 agents and gateways answered, 0 did not")
		d.await(func() error { return d.traced(l.pods[1], fmt.Sprintf("%s:%d", partner, lab.TCPPort)) })
		d.prints("handover "+dmzVIP.String(), "run the command on its host")
		d.prints("dashboard", "http://HOST:9871/")
	})
	d.step("power cut", func() {
		dead, successor := cutHolder()
		d.kubectl("wait", "egressroute/payments", "--for=jsonpath={.status.holder}="+hostName(successor), "--timeout=10m")
		d.prints("status", "2 of 3 gateways ready", "outside gateway "+hostName(dead)+": does not answer")
		d.prints("doctor", "SILENT   gateway on "+hostName(dead))
		d.must(d.machines.Boot(d.ctx, dead))
		quiet()
	})
	d.step("outage of the API server", func() {
		d.must(d.API.Kill(cluster.KubeAPIServer))
		since := time.Now()
		dead, _ := cutHolder()
		d.must(d.machines.Boot(d.ctx, dead))
		d.restarted(lab.Gateway, dead, since, false)
		d.on(dead, "sallyport status --wait 5m")
		if holder := d.holder(dmzHosts...); holder != dead {
			d.on(holder, fmt.Sprintf("sallyport handover %s --to %s", dmzVIP, hostName(dead)))
		}
		l.goesOn(nodes...)
		d.must(d.API.Start(cluster.KubeAPIServer))
		d.must(d.API.AwaitReady(d.ctx))
		quiet()
	})
	d.step("expired token", func() {
		for _, j := range dmzHosts { // the restart ends the open watches
			expired, err := d.API.Expired(d.on(j, "cat /etc/sallyport/token"))
			d.must(err)
			d.on(j, "echo "+expired+" > /etc/sallyport/token; systemctl restart sallyport-gateway; sallyport status --wait 5m")
		}
		d.prints("status", "the token expired at", "it rejects Sallyport's credentials")
		l.goesOn(nodes...)
		d.follow(d.section("Renew"))
		for _, j := range dmzHosts {
			d.await(d.ready(lab.Gateway, j))
		}
		quiet()
	})
	d.step("a wrong address of the API server", func() {
		const wrong = "https://127.0.0.1:1"
		err := d.tryToFollow(strings.Replace(d.section("Upgrade"), "--wait 1m", "--wait 10s", 1), "gateway.outsideAPI.server="+wrong)
		if err == nil || !strings.Contains(err.Error(), "has only its saved cluster state") {
			d.t.Errorf("the loop ended with %v", err)
		}
		for i, j := range dmzHosts {
			if changed := strings.Contains(d.on(j, "cat /etc/sallyport/kubeconfig"), wrong); changed != (i == 0) {
				d.t.Errorf("%s has the wrong address: %t", hostName(j), changed)
			}
		}
		l.goesOn(nodes...)
	})
	d.step("upgrade", func() {
		since := time.Now()
		d.buildPackage("0.91.0")
		d.follow(d.section("Upgrade"), "agent.podLabels.upgraded=once")
		for _, j := range dmzHosts {
			d.restarted(lab.Gateway, j, since, true)
		}
		for _, j := range nodes {
			d.restarted(lab.Agent, j, since, true)
		}
		quiet()
		l.goesOn(nodes...)
		l.kept(nodes...)
		d.noLeak()
	})
	d.step("uninstall", func() {
		d.remove(l.app)
		d.uninstall()
		d.kubectl("wait", "egressroute/payments", "--for=condition=Ready=False", "--timeout=0") // although the gateways still run
		d.kubectl("delete", "service/hooks", "egressroute/payments")
		for _, j := range dmzHosts {
			d.on(j, "dpkg --purge sallyport")
		}
	})
	d.step("third vote", func() {
		d.vip = theVIP
		d.firewall("192.0.2.1-192.0.2.2, 198.51.100.3")
		_, install, _ := strings.Cut(d.section("2."), "\nhelm ")
		d.follow(d.section("A third vote") + "```sh\nhelm " + install + strings.Replace(d.section("3."), "gw1 gw2 gw3", "gw1", 1))
		d.route()
		l = d.load()
		quiet()
		holder := d.holder(nodes...)
		_, err := d.PowerCut(holder)
		d.must(err)
		successor := d.holder(3 - holder)
		l.goesOn(successor)
		l.kept(successor)
		d.noLeak()
	})
}
