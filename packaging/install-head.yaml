# Sallyport without Helm. Replace the placeholder with a free address in the nodes' subnet, then create the gossip key:
#
#   sed 's/YOUR_VIP/192.0.2.10/' install.yaml | kubectl apply -f -
#   kubectl -n sallyport create secret generic sallyport-gossip-key --from-literal=key="$(head -c 32 /dev/urandom | base64)"
#
# This file has the chart's defaults. Platforms with other CNI directories or their own IPAM, such as k3s, OpenShift, Calico
# and Cilium, need the chart. Deleting these objects does not clean the nodes: see "Uninstall" in docs/operations.md.
apiVersion: v1
kind: Namespace
metadata:
  name: sallyport
  labels:
    pod-security.kubernetes.io/enforce: privileged
