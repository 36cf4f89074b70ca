# What users wrote for this release, in each way that it took.
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata:
  name: payments
  creationTimestamp: "2026-01-02T03:04:05Z"
spec:
  vip: 192.0.2.10
  namespaceSelector:
    matchLabels: {team: checkout}
  destinations:
  - cidr: 203.0.113.0/24
    except: [203.0.113.128/25, 203.0.113.7/32]
    ports:
    - port: 443
    - {protocol: UDP, port: 5000, endPort: 5010}
    - protocol: SCTP
  - cidr: 198.51.100.9/32
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: everything}
spec:
  vip: 192.0.2.11
  namespaceSelector: {}
  podSelector:
    matchExpressions:
    - {key: app, operator: In, values: [batch, report]}
    - {key: legacy, operator: DoesNotExist}
  destinations: [{cidr: 0.0.0.0/0}]
  failClosed: false
---
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: kyc, labels: {team: risk}}
spec:
  vip: 192.0.2.10
  namespaceSelector:
    matchExpressions: [{key: kubernetes.io/metadata.name, operator: In, values: [risk]}]
  podSelector: {}
  destinations: [{cidr: 203.0.113.9/32}]
  exclusive: true
  audit: true
