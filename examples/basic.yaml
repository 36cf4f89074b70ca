apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata:
  name: payments
spec:
  vip: 192.0.2.10              # must be listed in the Helm value gateway.vips
  namespaceSelector:           # namespaces that may use this route
    matchLabels:
      kubernetes.io/metadata.name: shop
  podSelector: {}              # every pod of those namespaces
  destinations:
    - cidr: 203.0.113.0/24
