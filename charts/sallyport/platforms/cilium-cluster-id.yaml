# Add this after cilium.yaml if Cilium's cluster.id is not 0, as in a cluster mesh. The mask allows 6 VIPs.
# It requires kubeProxyReplacement and no portmap plugin, because kube-proxy and portmap use these bits.
kernel:
  markMask: "0xe000"
