# Together with the other files, these routes fill every part of a saved view.
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata:
  name: payments
  creationTimestamp: "2026-01-02T03:04:05Z"
  generation: 3
spec:
  vips: [192.0.2.10, "2001:db8::c000:20a"]
  namespaceSelector:
    matchLabels: {team: checkout}
  destinations:
  - {cidr: 203.0.113.0/24, except: [203.0.113.128/26], ports: [{port: 443}, {protocol: UDP, port: 5060, endPort: 5061}]}
  - {cidr: "2001:db8:1::/48"}
  - {host: "*.pay.example.com"}
  callbacks:
  - from: [198.51.100.0/24, "2001:db8:6::/48"]
    ports: [{port: 443}, {protocol: UDP, port: 5060}]
  limits: {bandwidth: 200M, connectionsPerPod: 500}
  exclusive: true
  audit: true
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: batch}
spec:
  vips: [192.0.2.11, 192.0.2.12]
  namespaceSelector: {}
  podSelector:
    matchExpressions: [{key: app, operator: In, values: [batch]}]
  destinations: [{cidr: 198.18.0.0/15}]
  failClosed: false
---
# A provider's published list may repeat a CIDR.
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: provider}
spec:
  vips: [192.0.2.11]
  namespaceSelector: {matchLabels: {team: checkout}}
  podSelector: {matchLabels: {app: batch}}
  destinations: [{cidr: 198.51.100.128/25}, {host: "**.cloud.example"}, {cidr: 198.51.100.128/25}]
