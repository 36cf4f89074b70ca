# note: Kubernetes gives the Service node ports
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
