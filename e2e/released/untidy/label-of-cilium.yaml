# problem: Cilium's name for the namespace
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: pay}
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  podSelector: {matchLabels: {io.kubernetes.pod.namespace: shop}}
  destinations: [{cidr: 203.0.113.0/24}]
