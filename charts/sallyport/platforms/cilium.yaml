# Cilium, in any routing mode. See docs/networks/cilium.md.
agent:
  # The agents pin BPF programs here, which hand pods' packets to netfilter.
  bpfDir: /sys/fs/bpf
kernel:
  # Every fwmark of Cilium has a value in 0xf00. The five lowest bits are Sallyport's while those bits are zero.
  markMask: "0xf1f"
  # Cilium moves the ip rule for local addresses to priority 100. Callbacks arrive only if that rule comes first.
  rulePriority: 105
tunnel:
  # Cilium attaches its programs to every device with an address, unless the name begins with "cni".
  device: cnisally0
cluster:
  # Cilium's clusterPoolIPv4PodCIDRList. A route matches a partner in these CIDRs only by a hostname,
  # or by a CIDR of at most 256 addresses.
  podCIDRs: [10.0.0.0/8]
