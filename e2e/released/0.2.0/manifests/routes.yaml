# What is new in this release: IPv6, FQDN destinations and callbacks.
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
  - {host: api.partner.example, ports: [{port: 443}]}
  - host: "*.pay.example"
  - {cidr: 203.0.113.0/24, except: [203.0.113.128/25]}
  - {cidr: "2001:db8:5::/48", ports: [{protocol: UDP, port: 5000, endPort: 5010}]}
  callbacks:
  - from: [198.51.100.0/24, "2001:db8:6::/48"]
    ports: [{port: 443}, {protocol: UDP, port: 5060}]
  audit: true
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: hooks-only}
spec:
  vip: 192.0.2.11
  namespaceSelector: {}
  callbacks: [{from: [0.0.0.0/0], ports: [{port: 8000, endPort: 8010}]}]
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: six}
spec:
  vip: "2001:db8::c000:20b"
  namespaceSelector: {}
  podSelector: {matchLabels: {app: batch}}
  destinations: [{cidr: "::/0"}]
