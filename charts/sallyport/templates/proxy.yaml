{{- /* Ordinary pods without any privilege, which the proxy's route selects. */ -}}
{{- $names := list }}
{{- range $p := .Values.proxies }}
{{- $name := include "sallyport.proxy.name" (dict "root" $ "proxy" $p) }}
{{- $drain := int (dig "drainSeconds" 300 $p) }}
{{- $speaks := or $p.users $p.anyone }}
{{- if not (or $speaks $p.forwards) }}
{{- fail (printf "proxies: %s has no users: name the Secret with their passwords, or set anyone=true to require no password" $p.name) }}
{{- end }}
{{- if and $p.users $p.anyone }}
{{- fail (printf "proxies: %s has both users and anyone=true: remove one of the two" $p.name) }}
{{- end }}
{{- if has $p.name $names }}
{{- fail (printf "proxies: two proxies are named %s: give each its own name" $p.name) }}
{{- end }}
{{- $names = append $names $p.name }}
{{- range $port, $_ := $p.forwards }}
{{- if or (not (regexMatch "^[1-9][0-9]{0,4}$" $port)) (gt (atoi $port) 65535) }}
{{- fail (printf "proxies: %s: forward %s is not a port: use a number from 1 to 65535" $p.name $port) }}
{{- end }}
{{- if eq $port "9874" }}
{{- fail (printf "proxies: %s: forward 9874 is the port of the pod's metrics and probes: use another port" $p.name) }}
{{- end }}
{{- if and $speaks (eq $port "3128") }}
{{- fail (printf "proxies: %s: forward 3128 is the port of the proxy itself: use another port" $p.name) }}
{{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "sallyport.proxy.labels" (dict "root" $ "proxy" $p) | nindent 4 }}
spec:
  replicas: {{ int (dig "replicas" 2 $p) }}
  selector:
    matchLabels:
      {{- include "sallyport.proxy.selector" (dict "root" $ "proxy" $p) | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "sallyport.proxy.selector" (dict "root" $ "proxy" $p) | nindent 8 }}
      annotations:
        {{- with $p.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        sallyport.dev/egress-routes: {{ $p.route | quote }}
    spec:
      serviceAccountName: {{ include "sallyport.fullname" $ }}-proxy
      enableServiceLinks: false
      {{- with $.Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- if not $.Values.securityContextConstraints }}
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
        # Forwards may have any port.
        sysctls:
          - {name: net.ipv4.ip_unprivileged_port_start, value: "0"}
      # Time for open tunnels to end.
      terminationGracePeriodSeconds: {{ add $drain 15 }}
      containers:
        - name: proxy
          {{- include "sallyport.image.fields" $ | nindent 10 }}
          args:
            - proxy
            - --source=kube
            - --log-level={{ $.Values.logLevel }}
            - --route={{ $p.route }}
            - --state-dir=/var/lib/sallyport
            - --internal-cidr={{ include "sallyport.proxy.internal" $ }}
            - --listen=:3128
            - --http=:9874
            {{- if $p.users }}
            - --users=/etc/sallyport/users
            {{- end }}
            {{- if $p.anyone }}
            - --anyone
            {{- end }}
            {{- if $p.certificate }}
            - --certificate=/etc/sallyport/certificate
            {{- end }}
            {{- range $port, $to := $p.forwards }}
            - {{ printf "--forward=%v=%s" $port $to | quote }}
            {{- end }}
            {{- with $p.forwardFrom }}
            - {{ join "," . | printf "--forward-from=%s" | quote }}
            {{- end }}
            - --tunnels={{ int (dig "tunnels" 2000 $p) }}
            - --idle={{ dig "idle" "1h" $p }}
            - --linger=5s
            - --drain={{ $drain }}s
          env:
            - name: SALLYPORT_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: SALLYPORT_POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIPs
          ports:
            - {name: http, containerPort: 9874, protocol: TCP}
            {{- if $speaks }}
            - {name: proxy, containerPort: 3128, protocol: TCP}
            {{- end }}
            {{- range $port, $_ := $p.forwards }}
            - {name: forward-{{ $port }}, containerPort: {{ $port }}, protocol: TCP}
            {{- end }}
          # It has read the cluster's routes.
          readinessProbe:
            httpGet: {port: http, path: /readyz}
            periodSeconds: 5
          livenessProbe:
            httpGet: {port: http, path: /healthz}
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            {{- toYaml (dig "resources" (dict "requests" (dict "cpu" "50m" "memory" "64Mi")) $p) | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: state, mountPath: /var/lib/sallyport}
            {{- if $p.users }}
            - {name: users, mountPath: /etc/sallyport/users, readOnly: true}
            {{- end }}
            {{- if $p.certificate }}
            - {name: certificate, mountPath: /etc/sallyport/certificate, readOnly: true}
            {{- end }}
      volumes:
        - name: state
          emptyDir: {}
        {{- range $volume := list "users" "certificate" }}
        {{- with get $p $volume }}
        - name: {{ $volume }}
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "sallyport.proxy.selector" (dict "root" $ "proxy" $p) | nindent 14 }}
      nodeSelector:
        {{- toYaml (dig "nodeSelector" (dict "kubernetes.io/os" "linux") $p) | nindent 8 }}
      {{- with $p.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "sallyport.proxy.labels" (dict "root" $ "proxy" $p) | nindent 4 }}
spec:
  selector:
    {{- include "sallyport.proxy.selector" (dict "root" $ "proxy" $p) | nindent 4 }}
  ports:
    {{- if $speaks }}
    - {name: proxy, port: 3128, targetPort: proxy, protocol: TCP}
    {{- end }}
    {{- range $port, $_ := $p.forwards }}
    - {name: forward-{{ $port }}, port: {{ $port }}, targetPort: {{ $port }}, protocol: TCP}
    {{- end }}
{{- with $p.expose }}
{{- if not $speaks }}
{{- fail (printf "proxies: %s is exposed and serves only forwards, which require no password: give it users" $p.name) }}
{{- end }}
{{- if and $p.users (not $p.certificate) (not .plain) }}
{{- fail (printf "proxies: %s is exposed without a certificate, so passwords would be sent in clear text: give it a certificate, or expose.plain=true" $p.name) }}
{{- end }}
---
# Machines outside call the VIP, as far as the route's callbacks admit them.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-vip
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "sallyport.proxy.labels" (dict "root" $ "proxy" $p) | nindent 4 }}
  annotations:
    sallyport.dev/egress-routes: {{ $p.route | quote }}
spec:
  type: LoadBalancer
  loadBalancerClass: sallyport.dev/vip
  ipFamilyPolicy: PreferDualStack   # the route may have a VIP of each family
  allocateLoadBalancerNodePorts: false
  selector:
    {{- include "sallyport.proxy.selector" (dict "root" $ "proxy" $p) | nindent 4 }}
  ports:
    - {name: proxy, port: {{ int .port }}, targetPort: proxy, protocol: TCP}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "sallyport.proxy.labels" (dict "root" $ "proxy" $p) | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "sallyport.proxy.selector" (dict "root" $ "proxy" $p) | nindent 6 }}
{{- end }}
{{- if and .Values.proxies .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "sallyport.fullname" . }}-proxy
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "sallyport.selector" . | nindent 6 }}
      app.kubernetes.io/component: proxy
  podTargetLabels: [sallyport.dev/proxy]
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.podMonitor.interval }}
{{- end }}
