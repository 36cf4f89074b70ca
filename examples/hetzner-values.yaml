# Helm values for a Floating IP on Hetzner Cloud (experimental).
gateway:
  vips: ["198.51.100.10@eth0"]
  nodeSelector:
    egress-gateway: "true"
cloud:
  provider: hetzner
  secret: hcloud
