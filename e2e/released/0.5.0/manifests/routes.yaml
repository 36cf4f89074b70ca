# What is new in this release: VIPs on different networks that have the same destinations.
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
  - {cidr: 0.0.0.0/0}
  - {cidr: "::/0"}
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: batch}
spec:
  vip: 198.18.1.10
  namespaceSelector: {}
  podSelector: {matchLabels: {app: batch}}
  destinations: [{cidr: 0.0.0.0/0}]
