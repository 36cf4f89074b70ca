# accepted: no problems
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
  ports: [{name: https, protocol: TCP, port: 443, targetPort: 8443}]
  allocateLoadBalancerNodePorts: false
  loadBalancerIP: 192.0.2.10
  loadBalancerSourceRanges: [198.51.100.0/25]
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hooks, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv4
ports: [{name: https, protocol: TCP, port: 8443}]
endpoints: [{addresses: [10.244.1.10], conditions: {ready: true}}]
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {team: checkout}}
---
apiVersion: v1
kind: Node
metadata: {name: n1}
spec: {podCIDRs: [10.244.1.0/24]}
status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop, labels: {app: web}, annotations: {sallyport.dev/egress-routes: pay}}
spec: {nodeName: n1}
status: {phase: Running, podIP: 10.244.1.10}
