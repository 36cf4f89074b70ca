package k8s

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/cluster/traffic"
	"github.com/sallyport/sallyport/e2e/lab"
)

// Ports of the VIP: what the pods of web answer at by TCP and by HTTP, and the ingress controller.
const (
	webPort     = 443
	webHTTPPort = 444
	ingressPort = 445
)

const webTemplate = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: %d
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]}]
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]
      containers:
      - {name: web, image: %s, args: [web], readinessProbe: {tcpSocket: {port: %d}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {name: web, annotations: {sallyport.dev/egress-routes: payments}}
spec:
  type: LoadBalancer
  loadBalancerClass: sallyport.dev/vip
  allocateLoadBalancerNodePorts: false
  selector: {app: web}
  ports: [{name: tcp, port: %[5]d, targetPort: %[4]d}, {name: http, port: %[6]d, targetPort: %d}]
`

// calls are connections that the partner has begun.
type calls struct {
	w       *world
	streams []*lab.Stream
}

// called has a pod on each of the nodes answer at the VIP, awaits that all do and see the partner's own
// address, and leaves some of its connections open.
func (w *world) called(nodes ...int) *calls {
	w.t.Helper()
	var names []string
	for _, j := range nodes {
		names = append(names, lab.NodeName(j))
	}
	w.apply(fmt.Sprintf(webTemplate, len(nodes), strings.Join(names, ", "), cluster.PodImage, lab.TCPPort, webPort, webHTTPPort, lab.HTTPPort))
	w.kubectl("rollout", "status", "deployment", "web", "--timeout=1h")
	w.answersAt("web", theVIP.String()+" Proxy")
	answered := map[string]bool{}
	w.await(func() error {
		call, err := w.call(partner, webHTTPPort, "")
		if err == nil && call.From != partner {
			w.t.Fatalf("%s sees the partner as %s", call.Pod, call.From)
		}
		if answered[call.Pod] = err == nil; len(answered) < len(nodes) {
			err = errors.Join(err, fmt.Errorf("of %d pods have answered %v", len(nodes), answered))
		}
		return err
	})
	if call, err := w.call(public, webHTTPPort, ""); !silent(err) {
		w.t.Errorf("who is not listed: %+v, %v; want silence", call, err)
	}
	c := &calls{w: w}
	for range 2 * len(nodes) {
		w.await(func() error {
			s, err := w.Lab.StartCall(partner, netip.AddrPortFrom(theVIP, webPort), 20*time.Millisecond)
			if err == nil {
				c.streams = append(c.streams, s)
			}
			return err
		})
	}
	c.goOn()
	return c
}

// goOn awaits that each is answered again.
func (c *calls) goOn() {
	c.w.t.Helper()
	since := time.Now()
	for _, s := range c.streams {
		c.w.await(func() error {
			if err := s.Broken(); err != nil {
				c.w.t.Fatalf("the connection of %s broke: %v", s.Local(), err)
			}
			if _, ok := s.Since(since).NextReply(since); !ok {
				return fmt.Errorf("%s hears nothing", s.Local())
			}
			return nil
		})
	}
}

// call asks for the HTTP server of a name behind a port of the VIP.
func (w *world) call(from netip.Addr, port uint16, name string) (call traffic.Call, err error) {
	c, err := w.Lab.Call(from, netip.AddrPortFrom(theVIP, port), 2*time.Second)
	if err != nil {
		return call, err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(5 * time.Second))
	req, err := http.NewRequestWithContext(w.ctx, http.MethodGet, "http://"+theVIP.String(), nil)
	if err != nil {
		return call, err
	}
	req.Host, req.Close = name, true
	if err := req.Write(c); err != nil {
		return call, err
	}
	answer, err := http.ReadResponse(bufio.NewReader(c), req)
	if err != nil {
		return call, err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return call, fmt.Errorf("%s answers %s", name, answer.Status)
	}
	return call, json.NewDecoder(answer.Body).Decode(&call)
}

// silent tells of a caller whom nobody has answered, not even by a reset.
func silent(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout()
}

// answersAt awaits what a Service's status says of where it answers.
func (w *world) answersAt(service, want string) {
	w.t.Helper()
	w.await(func() error {
		at := w.kubectl("get", "service", service, "-o", "jsonpath={range .status.loadBalancer.ingress[*]}{.ip} {.ipMode}{end}")
		if at != want {
			return fmt.Errorf("Service %s answers at %q, want %q", service, at, want)
		}
		return nil
	})
}

// callers demands that a NetworkPolicy of the pods that answer judges the caller by its own address.
func (w *world) callers() {
	w.t.Helper()
	for from, admitted := range map[netip.Addr]bool{partner: true, public: false} {
		w.apply(`apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  policyTypes: [Ingress]
  ingress: [{from: [{ipBlock: {cidr: ` + from.String() + `/32}}]}]
`)
		w.await(func() error {
			if _, err := w.call(partner, webHTTPPort, ""); admitted && err != nil || !admitted && !silent(err) {
				return fmt.Errorf("the policy of the pods admits %s, and of a call by %s comes: %v", from, partner, err)
			}
			return nil
		})
	}
	w.kubectl("delete", "networkpolicy", "web")
}

const ingresses = `apiVersion: v1
kind: Service
metadata: {name: front, namespace: kube-system, annotations: {sallyport.dev/egress-routes: payments}}
spec:
  type: LoadBalancer
  loadBalancerClass: sallyport.dev/vip
  allocateLoadBalancerNodePorts: false
  selector: {app: ingress}
  ports: [{port: %d, targetPort: %d}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: hooks}
spec:
  rules: [{host: hooks.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: %d}}}}]}}]
`

// ingress demands that an ingress controller serves names at a port of the VIP, and knows who calls.
func (w *world) ingress() {
	w.t.Helper()
	w.must(w.InstallIngress(w.ctx))
	w.apply(fmt.Sprintf(ingresses, ingressPort, cluster.IngressPort, webHTTPPort))
	w.await(func() error {
		call, err := w.call(partner, ingressPort, "hooks.example.com")
		if err == nil && call.For != partner.String() {
			w.t.Fatalf("the ingress controller sees the partner as %q", call.For)
		}
		return err
	})
	if _, err := w.call(partner, ingressPort, "other.example.com"); err == nil || silent(err) {
		w.t.Errorf("a name that no Ingress has: %v; want the controller's own answer", err)
	}
	if _, err := w.call(public, ingressPort, "hooks.example.com"); !silent(err) {
		w.t.Errorf("who is not listed: %v; want silence", err)
	}
}

// selfCheck is a pod that ends once 20 connections in a row have reached a port of the VIP.
const selfCheck = `apiVersion: v1
kind: Pod
metadata: {name: self-check-%[1]s, labels: {app: self-check}}
spec:
  nodeName: %[1]s
  restartPolicy: Never
  containers:
  - name: caller
    image: %s
    command: [bash, -c, 'n=0; while ((n < 20)); do if timeout 2 bash -c ": <>/dev/tcp/%s/%d"; then n=$((n+1)); else n=0; fi; done']
`

// hairpin demands that a pod on every node reaches a port of the VIP, once the route allows everybody.
func (w *world) hairpin(port int) {
	w.t.Helper()
	w.apply(strings.Replace(payments, "from: [", "from: [0.0.0.0/0, ", 1))
	for _, j := range w.everyNode() {
		w.apply(fmt.Sprintf(selfCheck, lab.NodeName(j), cluster.Shell, theVIP, port))
	}
	w.kubectl("wait", "pods", "-l", "app=self-check", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=1h")
	w.kubectl("delete", "pods", "-l", "app=self-check")
	w.apply(payments)
}

// withdrawn demands that a Service does not say for ever that it answers when the last callback goes while no gateway runs.
func (w *world) withdrawn(service string) {
	w.t.Helper()
	scale := func(replicas string) {
		w.kubectl("scale", "statefulset", "sallyport-gateway", "-n", namespace, "--replicas="+replicas)
	}
	scale("0")
	w.kubectl("wait", "pods", "-n", namespace, "-l", "app.kubernetes.io/component=gateway", "--for=delete", "--timeout=1h")
	w.apply(strings.Replace(payments, "callbacks:", "# callbacks:", 1))
	w.answersAt(service, theVIP.String()+" Proxy")
	scale("3")
	w.answersAt(service, "")
	w.apply(payments)
	w.answersAt(service, theVIP.String()+" Proxy")
}
