# Helm values: n1 and n2 carry the traffic, and n3 only votes.
gateway:
  vips: [192.0.2.10]
  nodeSelector:
    egress-gateway: "true"   # label exactly n1, n2 and n3
  extraArgs: [--vote-only=n3]
