# The defaults of the values that depend on the platform. They are null in values.yaml, because a template could not
# otherwise tell a default from the same value given by the user, which must win over a detected platform's.
gateway:
  conntrackZone: 51
  tolerations:
    - key: node.kubernetes.io/not-ready
      operator: Exists
      effect: NoExecute
    - key: node.kubernetes.io/unreachable
      operator: Exists
      effect: NoExecute
    - key: node-role.kubernetes.io/control-plane
      operator: Exists
agent:
  bpfDir: ""
  liftMemlock: false
  cni:
    enabled: true
    binDir: /opt/cni/bin
    confDir: /etc/cni/net.d
tunnel:
  device: sally0
kernel:
  markMask: "0x1f00"
  rulePriority: 95
cluster:
  internalCIDRs: []
  podCIDRs: []
seLinuxOptions:
  type: spc_t
securityContextConstraints: ""
