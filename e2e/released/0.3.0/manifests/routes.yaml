# What is new in this release: pools of VIPs, ** wildcards, and callers in the cluster.
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata:
  name: payments
  creationTimestamp: "2026-01-02T03:04:05Z"
spec:
  vips: [192.0.2.10, 192.0.2.11, 192.0.2.12, "2001:db8::c000:20a", "2001:db8::c000:20b"]
  namespaceSelector:
    matchLabels: {team: checkout}
  destinations:
  - {host: "**.pay.example", ports: [{port: 443}]}
  - {cidr: 203.0.113.0/24, except: [203.0.113.128/25]}
  - {cidr: "2001:db8:5::/48"}
  callbacks:
  - from: [198.51.100.0/24, 10.244.0.0/16, "2001:db8:6::/48"]
    ports: [{port: 443}, {protocol: UDP, port: 5060}]
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: batch}
spec:
  vips: [192.0.2.12, 192.0.2.13]
  namespaceSelector: {}
  podSelector: {matchLabels: {app: batch}}
  destinations: [{cidr: 0.0.0.0/0}]
