# Helm values for an Elastic IP on AWS (experimental).
gateway:
  vips: ["198.51.100.10,anchor=10.1.255.0/24"]
  nodeSelector:
    egress-gateway: "true"
cluster:
  podCIDRs: [10.0.0.0/16]
cloud:
  provider: aws
  env:
    AWS_REGION: eu-central-1
