# accepted: no problems
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: pay}
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  podSelector: {matchLabels: {app: web}}
  destinations:
  - {cidr: 203.0.113.0/24, except: [203.0.113.128/25], ports: [{protocol: TCP, port: 443, endPort: 444}]}
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: kyc}
spec:
  vip: 192.0.2.11
  namespaceSelector: {}
  destinations: [{cidr: 198.51.100.0/24}]
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {team: checkout}}
---
apiVersion: v1
kind: Node
metadata: {name: n1}
spec: {podCIDRs: [10.244.1.0/24]}
status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop, labels: {app: web}, annotations: {sallyport.dev/egress-routes: kyc}}
spec: {nodeName: n1}
status: {phase: Running, podIP: 10.244.1.10}
