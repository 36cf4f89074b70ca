apiVersion: v1
kind: Service
metadata: {name: hooks, namespace: shop, annotations: {sallyport.dev/egress-routes: payments}}
spec:
  type: LoadBalancer
  loadBalancerClass: sallyport.dev/vip
  allocateLoadBalancerNodePorts: false
  ipFamilyPolicy: PreferDualStack
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 600}}
  loadBalancerSourceRanges: [198.51.100.0/25, 10.244.0.0/16, "2001:db8:6::/48"]
  selector: {app: web}
  ports: [{name: https, port: 443, targetPort: 8443}, {name: sip, protocol: UDP, port: 5060}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hooks-4, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv4
ports: [{name: https, port: 8443}, {name: sip, protocol: UDP, port: 5060}]
endpoints:
- addresses: [10.244.1.10]
- {addresses: [10.244.2.10], conditions: {ready: false, serving: true, terminating: true}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hooks-6, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv6
ports: [{name: https, port: 8443}, {name: sip, protocol: UDP, port: 5060}]
endpoints: [{addresses: ["fd00:244:1::10"], conditions: {ready: true}}]
