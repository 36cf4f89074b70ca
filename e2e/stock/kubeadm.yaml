# Everything that is not listed here has kubeadm's default.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {{.Version}} # by default kubeadm asks the internet
networking:
  podSubnet: {{.Pods}} # flannel requires it, and Calico takes its pool from it
  serviceSubnet: {{.Services}} # the default, except with IPv6
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
# The conntrack table's size belongs to the machine. No test fills the table.
conntrack: {maxPerCore: 0}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# The kubelet sees the machine's disk. If that is nearly full, the defaults evict pods, and delete images that no
# registry has. No test covers disk pressure.
evictionHard: {memory.available: 100Mi, nodefs.available: 1%, imagefs.available: 1%}
imageGCHighThresholdPercent: 100
