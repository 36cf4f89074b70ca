package k8s

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/cluster/traffic"
	"github.com/sallyport/sallyport/e2e/lab"
)

const payments = `apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: payments}
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  destinations: [{cidr: 203.0.113.0/24}]
  callbacks: [{from: [203.0.113.5/32], ports: [{port: 443, endPort: 445}]}]
`

// elsewhere is a selected pod in another namespace: with it, what is granted for every
// namespace is needed in more than one.
const elsewhere = `apiVersion: v1
kind: Namespace
metadata: {name: elsewhere}
---
apiVersion: v1
kind: Pod
metadata:
  name: lonely
  namespace: elsewhere
  labels: {app: lonely}
  annotations: {sallyport.dev/egress-routes: payments}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: client, image: %s, args: [client, --to, %s, --connects, 1s]}]
`

// bystander is a pod without a route on a given node.
const bystander = `apiVersion: v1
kind: Pod
metadata: {name: bystander, namespace: %s}
spec:
  nodeName: %s
  terminationGracePeriodSeconds: 1
  containers: [{name: client, image: %s, args: [client, --to, %s, --connects, 1s]}]
`

// answering is a Service that answers at a port of the VIP.
const answering = `apiVersion: v1
kind: Service
metadata: {name: hooks, namespace: %s, annotations: {sallyport.dev/egress-routes: payments}}
spec:
  type: LoadBalancer
  loadBalancerClass: sallyport.dev/vip
  allocateLoadBalancerNodePorts: false
  selector: {app: %s}
  ports: [{port: %d, targetPort: %d}]
`

// TestInstallToUninstall is the life of a release: a platform engineer installs it, opts pods
// in, looks at it with each tool, loses the holder's node, upgrades and uninstalls. Traffic goes
// on throughout. At the end nothing is left, and the API server's audit log has used each right
// that the chart grants, and missed none.
func TestInstallToUninstall(t *testing.T) {
	// As old API servers are: where a watch can begin with what is there, nothing is listed.
	w := start(t, cluster.Options{APIServer: []string{"--feature-gates=WatchList=false"}})
	defer w.rights()
	// The uninstalling asks for the Node of every pod that it waits for after a second.
	settings := []string{slow, "http.expose=true", "http.tokenSecret=page", "uninstall.absentAfterSeconds=1"}
	shop := app{name: "shop", to: public, connects: 100 * time.Millisecond}
	var before []lab.HostState
	var l *load
	var holder int
	var rest []int // nodes that have power throughout

	w.step("install", func() {
		w.seen(w.deploy(shop), asNode)
		w.remove(shop) // what the CNI makes at a node's first pod is there by now
		before = w.hosts()
		w.apply(pageToken)
		w.install(settings...)
		w.route()
		w.coveredList(cluster.PlainList)
	})
	w.step("annotate", func() {
		shop = w.deploy(shop)
		w.first(shop, asNode)
		w.seen(shop, asNode)
		w.kubectl("annotate", "pods", "-l", "app=shop", "sallyport.dev/egress-routes=payments")
		w.seen(shop, asVIP)
		w.kubectl("annotate", "pods", "-l", "app=shop", "sallyport.dev/egress-routes-")
		w.seen(shop, asNode)
		w.apply(fmt.Sprintf(elsewhere, cluster.PodImage, public))
		l = w.load()
	})
	w.step("look", func() { w.looks(l) })
	w.step("call back", func() {
		for at, app := range map[uint16]string{443: "default shop", 444: "elsewhere lonely"} {
			namespace, name, _ := strings.Cut(app, " ")
			w.apply(fmt.Sprintf(answering, namespace, name, 80, traffic.Port)) // to which the route does not consent
			w.await(func() error {
				kinds := w.kubectl("get", "events.events.k8s.io", "-n", namespace, "-o", "jsonpath={.items[*].regarding.kind}")
				if !strings.Contains(kinds, "Service") {
					return fmt.Errorf("nobody is told in %s that its Service does not answer: events of %q", namespace, kinds)
				}
				return nil
			})
			w.apply(fmt.Sprintf(answering, namespace, name, at, traffic.Port))
			w.kubectl("wait", "service/hooks", "-n", namespace, "--for=jsonpath={.status.loadBalancer.ingress[0].ip}="+theVIP.String(), "--timeout=1h")
			w.await(func() error {
				c, err := w.Lab.Call(partner, netip.AddrPortFrom(theVIP, at), time.Second)
				if err == nil {
					err = c.Close()
				}
				return err
			})
		}
	})
	w.step("hairpin", func() { w.hairpin(443) })
	w.step("power cut", func() {
		holder = w.holder(w.everyNode()...)
		rest = w.Lab.Others(holder)
		_, err := w.PowerCut(holder)
		w.must(err)
		successor := w.holder(rest...)
		l.goesOn(rest...)
		w.reported(successor)
		w.missed(holder)
		w.must(w.PowerOn(holder))
		w.healthy()
		if now := w.holder(w.everyNode()...); now != successor {
			w.t.Errorf("n%d took over from n%d when n%d came back: a holder is to stay", now, successor, holder)
		}
		w.back(l.app, shop)
		w.seen(l.app, asVIP)
	})
	w.step("start without the agent", func() { // the upgrade brings its socket back
		_, err := w.Run(rest[0], "rm", "/run/sallyport/agent.sock")
		w.must(err)
		for _, namespace := range []string{"default", "elsewhere"} {
			w.apply(fmt.Sprintf(bystander, namespace, lab.NodeName(rest[0]), cluster.PodImage, public))
			w.kubectl("wait", "pod/bystander", "-n", namespace, "--for=condition=Ready", "--timeout=1h")
		}
		w.kubectl("delete", "pods", "-A", "--field-selector=metadata.name=bystander")
	})
	w.step("upgrade", func() {
		since := time.Now()
		w.helm("upgrade", append(settings, "logLevel=debug")...)
		for _, j := range w.everyNode() {
			w.restarted(lab.Gateway, j, since, true)
			w.restarted(lab.Agent, j, since, true)
		}
		w.healthy()
		l.goesOn(rest...)
		l.kept(rest...)
		w.seen(shop, asNode)
		w.noLeak()
	})
	w.step("uninstall", func() {
		w.remove(l.app)
		w.uninstall() // with Services in two namespaces that answer at the VIP
		if at := w.kubectl("get", "services", "-A", "-o", "jsonpath={.items[*].status.loadBalancer.ingress}"); at != "" {
			w.t.Errorf("Services say that they answer: %s", at)
		}
		w.kubectl("delete", "service", "hooks")
		w.kubectl("delete", "egressroute", "payments")
		w.seen(shop, asNode)
		w.remove(shop)
		w.kubectl("delete", "namespace", "elsewhere")
		w.leftNothing(before, holder)
		w.noLeak()
		w.oneHolder()
	})
}

// route makes the route and waits until a gateway says that it is in force.
func (w *world) route() {
	w.t.Helper()
	w.apply(payments)
	w.kubectl("wait", "egressroute/payments", "--for=condition=Programmed", "--timeout=1h")
}

// hosts is the state of every node's kernel.
func (w *world) hosts() []lab.HostState {
	w.t.Helper()
	var all []lab.HostState
	for _, j := range w.everyNode() {
		s, err := w.Lab.HostState(lab.NodeName(j))
		w.must(err)
		all = append(all, s)
	}
	return all
}

// ofOurs is a line about something of ours in the listing of a host's state.
var ofOurs = regexp.MustCompile(`.*(sally|proto 83|lookup 53\d\d|inet ` + regexp.QuoteMeta(theVIP.String()) + `/).*`)

// leftNothing awaits that the nodes are as they were, and that nothing of ours is in the API. A
// node that has booted since has other addresses, and rules in another order: nothing of ours is to be there.
func (w *world) leftNothing(before []lab.HostState, booted int) {
	w.t.Helper()
	for _, j := range w.everyNode() {
		w.await(func() error {
			after, err := w.Lab.HostState(lab.NodeName(j))
			if err != nil {
				return err
			}
			if j == booted {
				if found := ofOurs.FindString(fmt.Sprint(after)); found != "" {
					return fmt.Errorf("left on n%d: %s", j, found)
				}
			} else if d := before[j-1].Diff(after); d != "" {
				return fmt.Errorf("n%d is not as it was:\n%s", j, d)
			}
			left, err := w.Run(j, "find", "/var/lib", "/run", "/etc/cni/net.d", "/opt/cni/bin", "-maxdepth", "1", "-name", "*sallyport*", "!", "-path", pluginBinary)
			if err == nil && left != "" {
				err = fmt.Errorf("left on n%d:\n%s", j, left)
			}
			return err
		})
	}
	const kinds = "pods,services,configmaps,jobs,daemonsets,statefulsets,poddisruptionbudgets,secrets,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings"
	w.await(func() error {
		if left := w.kubectl("get", kinds, "-A", "-l", "app.kubernetes.io/name=sallyport", "-o", "name"); left != "" {
			return errors.New("left in the API: " + left)
		}
		return nil
	})
}
