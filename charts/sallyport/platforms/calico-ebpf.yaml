# Calico's eBPF data plane. With Calico's own IPAM, take calico.yaml as well. See docs/networks/calico.md.
agent:
  # The agents pin BPF programs here, which hand pods' packets to netfilter.
  bpfDir: /sys/fs/bpf
