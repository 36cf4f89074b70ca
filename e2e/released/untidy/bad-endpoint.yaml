# problem: it has no ready pod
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
  ports: [{name: https, port: 443}]
  allocateLoadBalancerNodePorts: false
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hooks, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv4
ports: [{name: https, port: 8443}]
endpoints: [{addresses: [10.244.1.10]}]
