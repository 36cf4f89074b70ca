package stock

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// mistake is a row of the table. The way back is to correct the input and repeat the manual's command. Where that is not
// enough, the user first runs the command that status has printed.
type mistake struct {
	name string
	// make comes before the manual's command, if the row has one that fails.
	make func(u *user)
	// signal interrupts that command.
	signal os.Signal
	// named are the texts that status must show. atUpgrade replaces them at an upgrade.
	named, atUpgrade []string
	correct          func(u *user)
	// contained is true if the other VIPs work, so that a first install succeeds. An upgrade stops at the second gateway.
	contained bool
}

var (
	wrongImage = mistake{
		name:      "a wrong image",
		make:      func(u *user) { u.edit("tag: dev", "tag: dve") },
		named:     []string{"no gateway runs", "cannot pull the image " + readersImage + ":dve"},
		atUpgrade: []string{"2 of 3 gateways ready", "cannot pull the image " + readersImage + ":dve"},
		correct:   func(u *user) { u.edit("tag: dve", "tag: dev") },
	}
	// kubeadm's default level is privileged. On Talos and on hardened clusters, a namespace without the label is baseline.
	podSecurity = mistake{
		name: "a missing Pod Security label",
		make: func(u *user) {
			u.run("kubectl label --overwrite namespace " + u.namespace + " pod-security.kubernetes.io/enforce=baseline")
		},
		named:     []string{"no pod exists for 3 of 3 gateways, because Pod Security"},
		atUpgrade: []string{"2 of 3 gateways ready", "2 of 3 agents ready", "no pod exists for 1 of 3 gateways, because Pod Security"},
		correct:   func(u *user) { u.runPrinted(`kubectl label [^,]*`) },
	}
	otherNamespace = mistake{
		name: "an install in another namespace",
		make: func(u *user) {
			u.uninstall()
			u.moveTo("egress")
			u.fails(u.helm, "cannot be imported")
		},
		named:   []string{"Sallyport is not installed", "Its CRD remains from a release in namespace sallyport"},
		correct: func(u *user) { u.runPrinted(`kubectl annotate .*`) },
	}
)

// helmMistakes are made at a first install, and at an upgrade.
var helmMistakes = []mistake{
	wrongImage,
	podSecurity,
	{
		name: "too few labelled nodes",
		make: func(u *user) {
			nodes := u.nodesOfNewGateways()
			for _, j := range nodes[:min(len(nodes), 2)] {
				u.kubectl("label", "node", lab.NodeName(j), "egress-gateway-")
			}
		},
		named:   []string{"it needs a node that matches gateway.nodeSelector"},
		correct: func(u *user) { u.run("kubectl label node --all egress-gateway=true") },
	},
	{
		name: "a ResourceQuota",
		make: func(u *user) {
			u.run("kubectl -n sallyport create quota team --hard=requests.cpu=600m,requests.memory=4Gi")
		},
		named: []string{"2 of 3 gateways ready", "no pod exists for 1 of 3 gateways, because a ResourceQuota", "exceeded quota: team"},
		// The quota stays, so the uninstall's pods need requests too.
		correct: func(u *user) {
			u.run(`kubectl -n sallyport patch quota team -p '{"spec":{"hard":{"requests.cpu":"1"}}}'`)
		},
	},
	{
		name:    "a wrong VIP",
		make:    func(u *user) { u.edit("192.0.2.1", "192.0.3.1") },
		named:   []string{"192.0.3.10", "gateway.vips"},
		correct: func(u *user) { u.edit("192.0.3.1", "192.0.2.1") },
	},
	{
		name:    "a typo in node=",
		make:    func(u *user) { u.edit("192.0.2.13", "192.0.2.13,node=egress-gateway=yes") },
		named:   []string{"is not ready", "runs on a node that matches egress-gateway=yes: correct node="},
		correct: func(u *user) { u.edit("egress-gateway=yes", "egress-gateway=true") },
	},
	{
		name:      "the control plane's address as a VIP",
		make:      func(u *user) { u.edit("  vips:\n", "  vips:\n    - 192.0.2.1\n") },
		named:     []string{"192.0.2.1 is an address of Node n1"},
		atUpgrade: []string{"192.0.2.1 is an address of Node n1", "2 of 3 gateways ready", "a fault of another gateway can now cost the quorum"},
		correct:   func(u *user) { u.edit("    - 192.0.2.1\n", "") },
		contained: true,
	},
	{
		name:    "a closed gossip port",
		make:    func(u *user) { u.closePort(7964, u.nodesOfNewGateways()...) },
		named:   []string{"is not ready", "7964"},
		correct: (*user).openPorts,
	},
	{name: "Ctrl-C in helm", signal: syscall.SIGINT},
	{
		name:    "a killed helm",
		signal:  syscall.SIGKILL,
		named:   []string{"the Helm release is pending-"},
		correct: func(u *user) { u.runPrinted(`helm -n .*`) },
	},
}

// laterMistakes are made to an installation that works.
var laterMistakes = []mistake{
	{
		name: "a closed tunnel port",
		make: func(u *user) {
			u.closePort(4793, Nodes...)
			u.kubectl("wait", "egressroute/payments", "--for=condition=Ready=False", "--timeout=5m")
		},
		named:   []string{"4793", "EgressRoutes that are not ready"},
		correct: (*user).openPorts,
	},
	{
		name: "the gateways deleted",
		make: func(u *user) { u.run("kubectl -n sallyport delete statefulset sallyport-gateway --cascade=foreground") },
		named: []string{"problems: [Misconfigured] [no-gateway-runs] Sallyport: no gateway runs",
			"Unknown - payments: no gateway is known to update its status"},
	},
	{
		name:    "the namespace deleted",
		make:    func(u *user) { u.run("kubectl delete namespace sallyport") },
		named:   []string{"deleted without helm uninstall", "install again"},
		correct: func(u *user) { u.run(u.createNamespace) },
	},
	{
		name: "an uninstall while the image cannot be pulled",
		make: func(u *user) {
			wrongImage.make(u)
			u.fails(u.helm+impatiently, "UPGRADE FAILED")
			u.fails("helm uninstall sallyport --namespace sallyport"+impatiently, "Error")
		},
		named: []string{"helm uninstall has not finished (pod sallyport-uninstall-", "cannot pull the image " + readersImage + ":dve"},
		correct: func(u *user) {
			u.runPrinted(`kubectl -n sallyport delete .*`)
			wrongImage.correct(u)
		},
	},
	otherNamespace,
}

func TestMistakesAtAFirstInstall(t *testing.T) {
	eachMistake(t, helmMistakes, (*user).atFirstInstall)
}

func TestMistakesAtAnUpgrade(t *testing.T) {
	eachMistake(t, helmMistakes, func(u *user, m mistake) {
		u.install()
		u.atUpgrade(m)
	})
}

func TestLaterMistakes(t *testing.T) {
	eachMistake(t, laterMistakes, func(u *user, m mistake) {
		u.install()
		u.later(m)
	})
}

// eachMistake begins each row on a cluster without Sallyport, and ends it with an uninstall that leaves nothing.
func eachMistake(t *testing.T, table []mistake, try func(*user, mistake)) {
	w := start(t, Options{CNI: Flannel})
	w.deploy(bystander, shop)
	w.publish(w.image, readersImage+":dev")
	for _, m := range table {
		w.step(m.name, func() {
			u := w.newUser(t)
			u.labelGateways()
			try(u, m)
			u.uninstall()
			u.run("kubectl delete crd/egressroutes.sallyport.dev namespace/" + u.namespace)
		})
	}
}

// impatiently lets Helm fail as it would after five minutes.
const impatiently = " --timeout 3s"

func (u *user) atFirstInstall(m mistake) {
	if m.contained {
		m.make(u)
		u.run(u.helm + u.createRoute)
		u.selected()
		u.deploy(bank)
		u.works = true
		u.flows(bank, u.vip)
	} else {
		u.failsWith(m, impatiently)
	}
	u.statusNames(m.named...)
	u.goBack(m)
}

// atUpgrade also checks that the bad rollout keeps the quorum, and that bank's connections survive.
func (u *user) atUpgrade(m mistake) {
	u.edit("image:", "logLevel: warn\nimage:") // restarts all pods
	before := u.gatewayUIDs()
	u.failsWith(m, " --timeout 20s") // a rollout goes on within 10 s of a gateway's start
	if m.atUpgrade != nil {
		m.named = m.atUpgrade
	}
	u.statusNames(m.named...)
	u.flows(bank, u.vip)
	spared := strings.Fields(before)[:2]
	if m.contained {
		spared = spared[:1]
	}
	if now := u.gatewayUIDs(); m.signal == nil && !strings.HasPrefix(now, strings.Join(spared, " ")) {
		u.t.Errorf("the bad rollout has gone too far: the pods were %s, and are %s", before, now)
	}
	u.goBack(m)
}

func (u *user) later(m mistake) {
	m.make(u)
	u.statusNames(m.named...)
	u.goBack(m)
}

func (u *user) failsWith(m mistake, timeout string) {
	if m.signal != nil {
		u.interruptHelm(m.signal)
		return
	}
	m.make(u)
	u.fails(u.helm+timeout, "Error")
}

func (u *user) goBack(m mistake) {
	if m.correct != nil {
		m.correct(u)
	}
	u.install()
}
