apiVersion: crd.projectcalico.org/v1
kind: BGPConfiguration
metadata: {name: default}
spec:
  asNumber: 65100
  nodeToNodeMeshEnabled: false
  serviceExternalIPs: [{cidr: 198.51.100.8/29}]   # the cover
---
apiVersion: crd.projectcalico.org/v1
kind: BGPPeer
metadata: {name: gateways}
spec:
  nodeSelector: pool == 'egress'   # the same nodes as gateway.nodeSelector
  peerIP: 192.0.2.254
  asNumber: 65000
---
apiVersion: crd.projectcalico.org/v1
kind: BGPPeer
metadata: {name: others}
spec:
  nodeSelector: pool != 'egress'
  peerIP: 192.0.2.254
  asNumber: 65000
  filters: [no-cover]
---
apiVersion: crd.projectcalico.org/v1
kind: BGPFilter
metadata: {name: no-cover}
spec:
  exportV4: [{action: Reject, matchOperator: In, cidr: 198.51.100.8/29}]
