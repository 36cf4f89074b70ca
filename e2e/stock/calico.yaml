# Calico with the settings of its VXLAN manifest: cross-subnet mode, its own IPAM, and the default address detection,
# first-found. Two shell scripts stand in for its installer and its process supervisor.
# calico-kube-controllers is left out, so nothing frees the addresses of a deleted Node. No test deletes one.
apiVersion: v1
kind: ConfigMap
metadata: {name: calico-scripts, namespace: kube-system}
data:
  install: |
    cp -f /usr/local/bin/calico /opt/cni/bin/calico
    ln -f /opt/cni/bin/calico /opt/cni/bin/calico-ipam
    account=/var/run/secrets/kubernetes.io/serviceaccount
    cat > /etc/cni/net.d/calico-kubeconfig <<END
    {"apiVersion": "v1", "kind": "Config", "current-context": "calico",
     "contexts": [{"name": "calico", "context": {"cluster": "calico", "user": "calico"}}],
     "clusters": [{"name": "calico", "cluster": {"server": "https://{{.APIService}}", "certificate-authority-data": "$(base64 -w 0 $account/ca.crt)"}}],
     "users": [{"name": "calico", "user": {"token": "$(cat $account/token)"}}]}
    END
    cat > /etc/cni/net.d/10-calico.conflist <<END
    {"cniVersion": "0.3.1", "name": "k8s-pod-network", "plugins": [
      {"type": "calico", "log_file_path": "/var/log/calico/cni/cni.log", "datastore_type": "kubernetes", "nodename": "$NODENAME",
       "ipam": {"type": "calico-ipam"{{if .IPv6}}, "assign_ipv4": "false", "assign_ipv6": "true"{{end}}},
       "policy": {"type": "k8s"}, "kubernetes": {"kubeconfig": "/etc/cni/net.d/calico-kubeconfig"}},
      {"type": "portmap", "snat": true, "capabilities": {"portMappings": true}}]}
    END
  run: |
    calico-node -startup
    calico-node -allocate-tunnel-addrs -allocate-tunnel-addrs-run-once
    calico-node -monitor-addresses &
    while true; do calico-node -felix || sleep 1; done
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: cni, namespace: kube-system}
spec:
  selector: {matchLabels: {app: cni}}
  template:
    metadata: {labels: {app: cni}}
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      serviceAccountName: calico-node
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      initContainers:
      - name: install
        image: {{.Image}}
        command: [sh, -e, /scripts/install]
        env: [{name: NODENAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts:
        - {name: plugins, mountPath: /opt/cni/bin}
        - {name: networks, mountPath: /etc/cni/net.d}
        - {name: scripts, mountPath: /scripts}
      containers:
      - name: calico-node
        image: {{.Image}}
        command: [sh, -e, /scripts/run]
        env:
        - {name: NODENAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: DATASTORE_TYPE, value: kubernetes}
        - {name: WAIT_FOR_DATASTORE, value: "true"}
        - {name: CALICO_NETWORKING_BACKEND, value: vxlan}
        - {name: CLUSTER_TYPE, value: k8s}
        - {name: CALICO_DISABLE_FILE_LOGGING, value: "true"}
        - {name: FELIX_DEFAULTENDPOINTTOHOSTACTION, value: ACCEPT}
        - {name: FELIX_HEALTHENABLED, value: "true"}
        - {name: FELIX_IPV6SUPPORT, value: "{{.IPv6}}"}
        {{- if .IPv6}}
        - {name: IP, value: none}
        - {name: IP6, value: autodetect}
        - {name: CALICO_IPV6POOL_VXLAN, value: CrossSubnet}
        # Pods with private addresses need this to reach the partner. It is the default only for IPv4.
        - {name: CALICO_IPV6POOL_NAT_OUTGOING, value: "true"}
        {{- else}}
        - {name: IP, value: autodetect}
        - {name: CALICO_IPV4POOL_IPIP, value: Never}
        - {name: CALICO_IPV4POOL_VXLAN, value: CrossSubnet}
        {{- end}}
        readinessProbe: {httpGet: {host: localhost, port: 9099, path: /readiness}, periodSeconds: 2}
        resources: {requests: {cpu: 250m}}
        securityContext: {privileged: true}
        volumeMounts:
        - {name: scripts, mountPath: /scripts}
        - {name: run, mountPath: /var/run/calico}
        - {name: state, mountPath: /var/lib/calico}
        - {name: xtables, mountPath: /run/xtables.lock}
      volumes:
      - {name: scripts, configMap: {name: calico-scripts}}
      - {name: plugins, hostPath: {path: /opt/cni/bin}}
      - {name: networks, hostPath: {path: /etc/cni/net.d}}
      - {name: run, hostPath: {path: /var/run/calico, type: DirectoryOrCreate}}
      - {name: state, hostPath: {path: /var/lib/calico, type: DirectoryOrCreate}}
      - {name: xtables, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
