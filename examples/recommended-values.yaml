# The recommended Helm values.
strict: true                   # block a pod instead of letting it use its node's IP
agent:
  cni: {dacOverride: true}     # install the CNI plugin in directories that root does not own
gateway:
  vips:
    - 192.0.2.10-192.0.2.13    # free addresses in the gateway nodes' subnet, outside the DHCP range
  timing: auto                 # fail over in 100 ms, or in up to 3 s on nodes that pause
  lockMemory: true             # keep forwarding while the nodes are short of memory
  resources: {requests: {memory: 136Mi}}  # includes the locked 40 MiB
  nodeSelector:
    egress-gateway: "true"
