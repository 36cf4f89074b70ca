# OpenShift with OVN-Kubernetes. Pods have to leave by their node's kernel:
#   oc patch network.operator cluster --type=merge -p \
#     '{"spec":{"defaultNetwork":{"ovnKubernetesConfig":{"gatewayConfig":{"routingViaHost":true}}}}}'
securityContextConstraints: privileged
seLinuxOptions:
  type: spc_t
gateway:
  conntrackZone: 60000  # OVN counts its own from 1 upwards
agent:
  cni:
    # The CNI plugin has not been tested on OpenShift. Without it, selected pods do not wait for the
    # node's rules after a boot.
    enabled: false
    confDir: /etc/kubernetes/cni/net.d
    binDir: /var/lib/cni/bin
cluster:
  podCIDRs: [10.128.0.0/14]       # oc get network cluster -o jsonpath='{.status.clusterNetwork[*].cidr}'
  internalCIDRs: [172.30.0.0/16]  # oc get network cluster -o jsonpath='{.status.serviceNetwork[*]}'
