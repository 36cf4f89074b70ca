# problem: spec.loadBalancerIP
# problem: spec.sessionAffinity:
# problem: spec.ports[1].protocol
# problem: spec.ports[2].port
# problem: spec.ports[3].port
# problem: an earlier entry has this port
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: pay}
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  callbacks: [{from: [198.51.100.0/24], ports: [{port: 443}]}]
---
apiVersion: v1
kind: Service
metadata: {name: hooks, namespace: shop, annotations: {sallyport.dev/egress-routes: pay}}
spec:
  type: LoadBalancer
  loadBalancerClass: sallyport.dev/vip
  ports: [{name: a, port: 443}, {name: b, port: 443, protocol: udp}, {name: c}, {name: d, port: 70000}, {name: e, port: 443}]
  allocateLoadBalancerNodePorts: false
  loadBalancerIP: 192.0.2.99
  sessionAffinity: clientIP
