# note: overlaps 203.0.113.0/24
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: pay}
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  destinations: [{cidr: 203.0.113.0/24}]
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: kyc}
spec:
  vip: 192.0.2.11
  namespaceSelector: {}
  destinations: [{cidr: 203.0.113.0/24}]
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {team: checkout}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop, labels: {app: web}, annotations: {sallyport.dev/egress-routes: pay}}
spec: {nodeName: n1}
