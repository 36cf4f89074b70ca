# problem: is an address of Node n1
# problem: is in the pod CIDR of Node n1
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: pay}
spec:
  vip: 192.0.2.1
  namespaceSelector: {}
  destinations: [{cidr: 203.0.113.0/24}]
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: kyc}
spec:
  vip: 10.244.1.200
  namespaceSelector: {}
  destinations: [{cidr: 198.51.100.0/24}]
---
apiVersion: v1
kind: Node
metadata: {name: n1}
spec: {podCIDRs: [10.244.1.0/24]}
status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}
