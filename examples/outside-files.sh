#!/bin/bash
# Prints a tar archive with the files of an outside gateway: its settings, the gossip key, the HTTP token, and a kubeconfig
# with a token of the chart's service account. It copies none of your own credentials. See docs/networks/outside.md.
#
#   outside-files.sh NAME | ssh root@HOST tar -xoC /etc/sallyport
#
#   NAMESPACE   of the Helm release; default: sallyport
#   DURATION    of the token; default: 720h. The API server may shorten it, and kubectl then prints a warning.
#   SERVER      the URL at which the host reaches the API server; default: the Helm value gateway.outsideAPI.server
set -euo pipefail
name=${1:?give a name from the Helm value gateway.outside}
namespace=${NAMESPACE:-sallyport}

warn() { echo "outside-files.sh: $*" >&2; }

fail() {
	warn "$@"
	exit 1
}

# entry KIND/NAME KEY prints one entry of a ConfigMap or a Secret.
entry() { kubectl -n "$namespace" get "$1" -o "jsonpath={.data.${2//./\\.}}"; }

# write_kubeconfig CLUSTER takes the cluster's entry as JSON.
write_kubeconfig() {
	cat > "$dir/kubeconfig" <<- END
		apiVersion: v1
		kind: Config
		current-context: sallyport
		contexts: [{name: sallyport, context: {cluster: sallyport, user: sallyport}}]
		users: [{name: sallyport, user: {tokenFile: /etc/sallyport/token}}]
		clusters: [{name: sallyport, cluster: $1}]
	END
}

configure() { kubectl --kubeconfig "$dir/kubeconfig" config "$@" > /dev/null; }

# trust PEM... sets the kubeconfig's certificate authorities.
trust() { configure set clusters.sallyport.certificate-authority-data "$(printf '%s\n' "$@" | base64 | tr -d '\n')"; }

# kubeconfig_from_cluster URL reads nothing of the caller's kubeconfig.
kubeconfig_from_cluster() {
	local ca
	ca=$(entry "$settings" ca.crt)
	[ "$ca" ] || ca=$(entry configmap/kube-root-ca.crt ca.crt)
	write_kubeconfig '{}'
	configure set-cluster sallyport --server "$1"
	trust "$ca"
}

# callers [.FIELD] prints the cluster entry of the caller's kubeconfig. A pod has none.
callers() { kubectl config view --minify --flatten -o "jsonpath={.clusters[0].cluster${1:-}}" 2> /dev/null || true; }

is_loopback() { [[ $1 =~ ://([^/]*@)?(localhost|127\.[0-9.]+|0\.0\.0\.0|\[::1\])(:|/|$) ]]; }

# kubeconfig_from_caller is for values without a server. Their hosts may need the caller's CA, TLS server name or proxy.
kubeconfig_from_caller() {
	local ca
	warn "the kubeconfig is made from yours, which may not suit the host: set the Helm value gateway.outsideAPI.server"
	write_kubeconfig "$(callers)"
	[ "${SERVER:-}" ] || return 0
	configure set-cluster sallyport --server "$SERVER"
	! is_loopback "$(callers .proxy-url)" || configure unset clusters.sallyport.proxy-url
	ca=$(callers .certificate-authority-data | base64 --decode)
	[ -z "$ca" ] || trust "$ca" "$(entry configmap/kube-root-ca.crt ca.crt)"
}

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

[ -e "$dir/token" ] || kubectl -n "$namespace" create token "${settings#*/}" --duration "${DURATION:-720h}" > "$dir/token"

server=$(entry "$settings" server)
callers_server=$(callers .server)
if [[ $server || (${SERVER:-} && ! $callers_server) ]]; then
	kubeconfig_from_cluster "${SERVER:-$server}"
elif [ -z "${SERVER:-}" ] && { [ -z "$callers_server" ] || is_loopback "$callers_server" || is_loopback "$(callers .proxy-url)"; }; then
	warn "the archive has no kubeconfig, because kubectl's address of the API server works only here: set the Helm value gateway.outsideAPI.server"
else
	kubeconfig_from_caller
fi

cd "$dir"
tar -cf - -- *
