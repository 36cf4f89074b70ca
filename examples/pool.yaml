apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata:
  name: crawler
spec:
  vips: [192.0.2.16, 192.0.2.17, 192.0.2.18]   # each must be in the Helm value gateway.vips
  namespaceSelector:
    matchLabels:
      team: search
  podSelector: {}
  destinations:
    - cidr: 203.0.113.0/24
