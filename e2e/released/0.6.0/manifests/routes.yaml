# This release has no new field. These routes use a pool and a wildcard together.
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata:
  name: payments
  creationTimestamp: "2026-01-02T03:04:05Z"
spec:
  vips: [192.0.2.10, 192.0.2.11, "2001:db8::c000:20a"]
  namespaceSelector:
    matchLabels: {team: checkout}
  destinations:
  - {cidr: 203.0.113.0/24}
  - {cidr: "2001:db8:1::/48"}
  - {host: "*.pay.example.com"}
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: batch}
spec:
  vip: 192.0.2.11
  namespaceSelector: {}
  podSelector: {matchLabels: {app: batch}}
  destinations: [{cidr: 0.0.0.0/0}]
