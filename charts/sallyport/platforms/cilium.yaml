# Cilium with cluster.id 0, its default. Read "Cilium" in docs/compatibility.md first.
# Set in Cilium: bpf.hostLegacyRouting=true and cni.exclusive=false.
kernel:
  # Cilium marks every packet of a pod with 0xf00, and keeps its cluster ID in the lowest byte.
  markMask: "0x1f"
  # Cilium moves the ip rule for local addresses to priority 100. Callbacks arrive only if that rule comes first.
  rulePriority: 105
cluster:
  # Cilium's clusterPoolIPv4PodCIDRList. No route matches traffic to these CIDRs: if partners have addresses in
  # 10.0.0.0/8, give Cilium and Sallyport a smaller pool.
  podCIDRs: [10.0.0.0/8]
