# problem: there is no EgressRoute pya
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: pay}
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  destinations: [{cidr: 203.0.113.0/24}]
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop, labels: {app: web}, annotations: {sallyport.dev/egress-routes: pya}}
spec: {nodeName: n1}
status: {phase: Running, podIP: 10.244.1.10}
