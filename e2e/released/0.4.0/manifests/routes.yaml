# What is new in this release: limits, and a Pod that stands for a subnet.
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata:
  name: payments
  creationTimestamp: "2026-01-02T03:04:05Z"
spec:
  vips: [192.0.2.10, "2001:db8::c000:20a"]
  namespaceSelector:
    matchLabels: {team: checkout}
  destinations:
  - {cidr: 203.0.113.0/24, ports: [{port: 443}]}
  - {cidr: "2001:db8:5::/48"}
  limits: {bandwidth: 200M, connectionsPerPod: 500}
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: batch}
spec:
  vip: 192.0.2.12
  namespaceSelector: {}
  podSelector: {matchLabels: {app: batch}}
  destinations: [{cidr: 0.0.0.0/0}]
  limits: {bandwidth: 1G}
