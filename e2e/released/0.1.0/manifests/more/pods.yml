apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Pod
  metadata: {name: web-0, namespace: shop, annotations: {sallyport.dev/egress-routes: payments}}
  spec: {nodeName: n1}
  status: {phase: Running, podIP: 10.244.1.10, podIPs: [{ip: 10.244.1.10}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: not-asked, namespace: shop}
  spec: {nodeName: n1}
  status: {podIP: 10.244.1.11}
- apiVersion: v1
  kind: Pod
  metadata: {name: by-namespace, namespace: billing}
  spec: {nodeName: n2}
  status: {podIP: 10.244.2.10}
- apiVersion: v1
  kind: Pod
  metadata: {name: none-wanted, namespace: billing, annotations: {sallyport.dev/egress-routes: ""}}
  spec: {nodeName: n2}
  status: {podIP: 10.244.2.11}
- apiVersion: v1
  kind: Pod
  metadata: {name: two-routes, namespace: billing, labels: {app: report}, annotations: {sallyport.dev/egress-routes: "payments, everything"}}
  spec: {nodeName: n2}
  status: {podIP: 10.244.2.12}
- apiVersion: v1
  kind: Pod
  metadata: {name: ended, namespace: risk}
  spec: {nodeName: n1}
  status: {phase: Succeeded, podIP: 10.244.1.12}
- apiVersion: v1
  kind: Pod
  metadata: {name: on-the-nodes-network, namespace: risk}
  spec: {nodeName: n1, hostNetwork: true}
  status: {podIP: 192.0.2.1}
---
apiVersion: v1
kind: Pod
metadata: {name: in-default, labels: {app: batch}}
spec: {nodeName: n1}
status: {podIP: 10.244.1.13}
---
apiVersion: v1
kind: Pod
metadata: {name: legacy, labels: {app: batch, legacy: "yes"}}
spec: {nodeName: n1}
status: {podIP: 10.244.1.14}
