# Renews the tokens of outside gateways (docs/networks/outside.md). Put in your hosts, and an image with bash, kubectl, tar and ssh.
# The pod must reach the hosts' TCP port 22. Give it a key of its own, with this prefix in root's authorized_keys:
#
#   restrict,command="tar -xoC /etc/sallyport token key http-token"
#
#   kubectl -n sallyport create secret generic sallyport-renewal --from-file=id_ed25519 --from-file=known_hosts --from-file=examples/outside-files.sh
#   kubectl apply -f examples/outside-renewal.yml
apiVersion: batch/v1
kind: CronJob
metadata: {name: sallyport-renewal, namespace: sallyport}
spec:
  schedule: "0 */6 * * *"   # some managed clusters limit a token to 24 hours
  concurrencyPolicy: Replace
  jobTemplate:
    spec:
      template:
        spec:
          serviceAccountName: sallyport-renewal
          restartPolicy: Never
          containers:
            - name: renew
              image: registry.example.com/kubectl-ssh
              env:
                - {name: HOSTS, value: gw1=198.51.100.3 gw2=198.51.100.4 gw3=198.51.100.5}
              workingDir: /renewal
              command:
                - bash
                - -c
                - |
                  set -o pipefail
                  status=0
                  for host in $HOSTS; do   # a host that is down must not cost the others their tokens
                    bash outside-files.sh "${host%=*}" |
                      ssh -i id_ed25519 -o UserKnownHostsFile=known_hosts -o ConnectTimeout=10 "root@${host#*=}" \
                        tar -xoC /etc/sallyport token key http-token || status=1
                  done
                  exit $status
              securityContext:
                runAsUser: 0   # the owner of the Secret's files
                allowPrivilegeEscalation: false
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: renewal, mountPath: /renewal}
          volumes:
            - name: renewal
              secret: {secretName: sallyport-renewal, defaultMode: 0400}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: sallyport-renewal, namespace: sallyport}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: sallyport-renewal, namespace: sallyport}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [sallyport-gossip, sallyport-http, sallyport-outside]   # add your gossip.existingSecret and http.tokenSecret
    verbs: [get]
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [sallyport-outside]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: sallyport-renewal, namespace: sallyport}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sallyport-renewal}
subjects:
  - {kind: ServiceAccount, name: sallyport-renewal, namespace: sallyport}
