# flannel as its own manifest runs it: VXLAN, masquerading, and its own choice of interface and address.
apiVersion: v1
kind: ConfigMap
metadata: {name: flannel, namespace: kube-flannel}
data:
  net-conf.json: '{"Network": "{{.Pods}}", "Backend": {"Type": "vxlan"}}'
  10-flannel.conflist: |
    {"cniVersion": "0.3.1", "name": "cbr0", "plugins": [
      {"type": "flannel", "delegate": {"hairpinMode": true, "isDefaultGateway": true}},
      {"type": "portmap", "capabilities": {"portMappings": true}}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: cni, namespace: kube-flannel}
spec:
  selector: {matchLabels: {app: cni}}
  template:
    metadata: {labels: {app: cni}}
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      serviceAccountName: flannel
      tolerations: [{operator: Exists, effect: NoSchedule}]
      initContainers:
      - name: install
        image: {{.Image}}
        command: [sh, -ec, "cp -f /usr/local/bin/flannel /opt/cni/bin/; cp -f /etc/kube-flannel/10-flannel.conflist /etc/cni/net.d/"]
        volumeMounts:
        - {name: plugins, mountPath: /opt/cni/bin}
        - {name: networks, mountPath: /etc/cni/net.d}
        - {name: config, mountPath: /etc/kube-flannel}
      containers:
      - name: flanneld
        image: {{.Image}}
        command: [flanneld, --ip-masq, --kube-subnet-mgr]
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        # By the Service, flannel loses the same race with kube-proxy as the agent can, and each boot takes 45 s longer.
        # This hides nothing of Sallyport: pods are ready to start sooner, and so depend more on its CNI plugin.
        - {name: KUBERNETES_SERVICE_HOST, value: "{{.ControlPlane}}"}
        - {name: KUBERNETES_SERVICE_PORT, value: "6443"}
        resources: {requests: {cpu: 100m}}
        securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW]}}
        volumeMounts:
        - {name: run, mountPath: /run/flannel}
        - {name: config, mountPath: /etc/kube-flannel}
        - {name: xtables, mountPath: /run/xtables.lock}
      volumes:
      - {name: config, configMap: {name: flannel}}
      - {name: plugins, hostPath: {path: /opt/cni/bin}}
      - {name: networks, hostPath: {path: /etc/cni/net.d}}
      - {name: run, hostPath: {path: /run/flannel}}
      - {name: xtables, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
