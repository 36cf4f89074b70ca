package cluster

import (
	"context"
	"fmt"
	"io"
	"net/netip"
)

// DNSAddr of the cluster's DNS, as in most clusters.
var DNSAddr = netip.MustParseAddr("10.96.0.10")

var dnsModule = module{folder: "coredns", programs: map[string]string{"coredns": "github.com/coredns/coredns"}}

func dnsPrograms(ctx context.Context, progress io.Writer) (string, error) {
	return built(ctx, "coredns", progress, "", dnsModule)
}

const dnsReference = "cluster.sallyport.test/coredns:1"

func dnsImage(ctx context.Context, dir string, progress io.Writer) (string, error) {
	programs, err := dnsPrograms(ctx, progress)
	if err != nil {
		return "", err
	}
	return programImage(dir, programs, "coredns", dnsReference)
}

// coreDNS is CoreDNS with the settings that kubeadm gives it. Its pods become ready and end sooner, which saves time and
// hides queries to a server that is shutting down.
const coreDNS = `apiVersion: v1
kind: ServiceAccount
metadata: {name: coredns, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: system:coredns}
rules:
- {apiGroups: [""], resources: [services, pods, namespaces], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: system:coredns}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: system:coredns}
subjects: [{kind: ServiceAccount, name: coredns, namespace: kube-system}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns, namespace: kube-system}
data:
  Corefile: |
    .:53 {
      errors
      health
      ready
      kubernetes cluster.local in-addr.arpa ip6.arpa {
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
      }
      forward . %s
      cache 30
      loop
      reload
      loadbalance
    }
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system, labels: {k8s-app: kube-dns}}
spec:
  clusterIP: %s
  selector: {k8s-app: kube-dns}
  ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: coredns, namespace: kube-system}
spec:
  replicas: 2
  selector: {matchLabels: {k8s-app: kube-dns}}
  template:
    metadata: {labels: {k8s-app: kube-dns}}
    spec:
      serviceAccountName: coredns
      dnsPolicy: Default
      terminationGracePeriodSeconds: 1
      containers:
      - name: coredns
        image: %s
        args: [-conf, /etc/coredns/Corefile]
        readinessProbe: {httpGet: {path: /ready, port: 8181}, periodSeconds: 1}
        volumeMounts: [{name: config, mountPath: /etc/coredns}]
      volumes: [{name: config, configMap: {name: coredns}}]
`

func (c *Cluster) installDNS(ctx context.Context) error {
	_, err := c.API.Kubectl(ctx, fmt.Sprintf(coreDNS, c.Options.Resolver, DNSAddr, dnsReference), "apply", "-f", "-")
	if err == nil {
		_, err = c.API.Kubectl(ctx, "", "rollout", "status", "deployment/coredns", "-n", "kube-system", "--timeout", "1h")
	}
	return err
}
