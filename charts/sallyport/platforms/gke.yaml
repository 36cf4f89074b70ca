# Nodes of GKE, without Dataplane V2. Google's network takes no notice of gratuitous ARP: gateways
# have to be nodes of this cluster on a segment elsewhere that does. Label those.
# Container-Optimized OS has the kernel options for an agent, but not for a gateway (docs/reference/compatibility.md).
priorityClassQuota: true
gateway:
  nodeSelector:
    kubernetes.io/os: linux
    sallyport.dev/gateway: "true"
agent:
  cni:
    binDir: /home/kubernetes/bin
