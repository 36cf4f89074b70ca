apiVersion: v1
kind: Node
metadata: {name: n1, labels: {topology.kubernetes.io/zone: a, example.com/gateways: pci}}
spec: {podCIDRs: [10.244.1.0/24, "fd00:244:1::/64"]}
status: {addresses: [{type: InternalIP, address: 192.0.2.1}, {type: InternalIP, address: "2001:db8::c000:201"}]}
---
apiVersion: v1
kind: Node
metadata: {name: n2, labels: {topology.kubernetes.io/zone: b}}
spec: {podCIDRs: [10.244.2.0/24, "fd00:244:2::/64"]}
status: {addresses: [{type: InternalIP, address: 192.0.2.2}, {type: InternalIP, address: "2001:db8::c000:202"}]}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {team: checkout}}
---
apiVersion: v1
kind: Pod
metadata: {name: web-0, namespace: shop, labels: {app: web}, annotations: {sallyport.dev/egress-routes: payments}}
spec: {nodeName: n1}
status: {phase: Running, podIP: 10.244.1.10, podIPs: [{ip: 10.244.1.10}, {ip: "fd00:244:1::10"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web-1, namespace: shop, labels: {app: web}}
spec: {nodeName: n2}
status: {phase: Running, podIPs: [{ip: "fd00:244:2::10"}, {ip: 10.244.2.10}]}
---
apiVersion: v1
kind: Pod
metadata: {name: report, namespace: shop, labels: {app: batch}}
spec: {nodeName: n1}
status: {podIPs: [{ip: 10.244.1.11}, {ip: "fd00:244:1::11"}]}
---
apiVersion: v1
kind: Node
metadata: {name: n3}
spec: {podCIDR: 10.89.3.0/24}
status: {addresses: [{type: InternalIP, address: 192.0.2.3}]}
---
# This Pod stands for a Docker network.
apiVersion: v1
kind: Pod
metadata: {name: containers, namespace: shop, labels: {app: batch}}
spec: {nodeName: n3}
status: {podIP: 10.89.3.0/29}
---
# This Namespace and its Pod have misspelt annotation keys.
apiVersion: v1
kind: Namespace
metadata: {name: billing, annotations: {sallyport.io/egress-routes: batch}}
---
apiVersion: v1
kind: Pod
metadata: {name: invoices, namespace: billing, annotations: {sallyport.dev/egress-route: batch}}
spec: {nodeName: n2}
status: {podIP: 10.244.2.11}
