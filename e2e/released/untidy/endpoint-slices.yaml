# problem: shop/no-number: ports[0].port
# problem: shop/other-name: ports[0].name
# problem: shop/no-ports: ports
# problem: shop/hostname: endpoints[0].addresses[0]
# problem: belongs to no Service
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
metadata: {name: no-number, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv4
ports: [{name: https}]
endpoints: [{addresses: [10.244.1.10]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: other-name, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv4
ports: [{name: web, port: 8443}]
endpoints: [{addresses: [10.244.1.10]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: no-ports, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv4
ports: []
endpoints: [{addresses: [10.244.1.10]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hostname, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv4
ports: [{name: https, port: 8443}]
endpoints: [{addresses: [web.shop.example]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: no-label, namespace: shop, labels: {service: hooks}}
addressType: IPv4
ports: [{name: https, port: 8443}]
endpoints: [{addresses: [10.244.1.10]}]
