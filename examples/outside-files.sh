#!/bin/bash
# Prints a tar archive with the files of an outside gateway: its settings, the gossip key, the HTTP token, and a kubeconfig
# with a new token of the chart's service account. It copies none of your own credentials. See docs/outside.md.
#
#   outside-files.sh NAME | ssh root@HOST tar -xoC /etc/sallyport
#
#   NAMESPACE   of the Helm release; default: sallyport
#   DURATION    of the token; default: 720h. The API server may shorten it, and kubectl then prints a warning.
#   SERVER      the URL at which the host reaches the API server; default: the one that kubectl uses
set -euo pipefail
name=${1:?give a name from the Helm value gateway.outside}
namespace=${NAMESPACE:-sallyport}

fail() {
	echo "outside-files.sh: $*" >&2
	exit 1
}

# entry KIND/NAME KEY prints one entry of a ConfigMap or a Secret.
entry() { kubectl -n "$namespace" get "$1" -o "jsonpath={.data.${2//./\\.}}"; }

umask 077
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

settings=$(kubectl -n "$namespace" get configmap -l app.kubernetes.io/component=outside -o name)
[ "$settings" ] || fail "namespace $namespace has no release with the Helm value gateway.outside: install one, or set NAMESPACE"
entry "$settings" "$name.env" > "$dir/env"
[ -s "$dir/env" ] || fail "$name is not in the Helm value gateway.outside: correct the name"
entry "$settings" secrets | while read -r file secret key; do
	entry "secret/$secret" "$key" | base64 --decode > "$dir/$file"
	[ -s "$dir/$file" ] || fail "Secret $secret has no entry $key: add it"
done

kubectl -n "$namespace" create token "${settings#*/}" --duration "${DURATION:-720h}" > "$dir/token"
cluster=$(kubectl config view --minify --flatten -o 'jsonpath={.clusters[0].cluster}')
cat > "$dir/kubeconfig" << END
apiVersion: v1
kind: Config
current-context: sallyport
contexts: [{name: sallyport, context: {cluster: sallyport, user: sallyport}}]
users: [{name: sallyport, user: {tokenFile: /etc/sallyport/token}}]
clusters: [{name: sallyport, cluster: $cluster}]
END
[ -z "${SERVER:-}" ] || kubectl --kubeconfig "$dir/kubeconfig" config set-cluster sallyport --server "$SERVER" > /dev/null

tar -cf - -C "$dir" env key http-token token kubeconfig
