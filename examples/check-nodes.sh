#!/usr/bin/env bash
# Checks that pods on every node use a VIP, beside any CNI. It is a step of docs/start/acceptance.md.
# shellcheck disable=SC2317,SC2329 # report and eventually call functions by name
set -u

usage() {
	cat >&2 <<TEXT
usage: $0 VIP PARTNER [--keep] [--policies] [--restart] [--on-partner COMMAND]
  VIP           an IPv4 VIP of the gateways
  PARTNER       the IPv4 address of a host outside the cluster that runs "sallyport reflect"
  --keep        if all checks pass, leave the namespace and the EgressRoute sallyport-check for further tests
  --policies    also check NetworkPolicy, if the CNI enforces it
  --restart     also restart Sallyport, and Cilium if it is installed, under traffic
  --on-partner  a command that runs its arguments on PARTNER, such as "ssh PARTNER", to check inbound connections
TEXT
	exit 2
}
address='^([0-9]{1,3}\.){3}[0-9]{1,3}$'
[[ ${1:-} =~ $address && ${2:-} =~ $address ]] || usage
vip=$1 partner=$2 keep='' policies='' restart='' on_partner='' name=sallyport-check port=9873 failed=0
shift 2
while (($#)); do
	case $1 in
	--keep) keep=1 && shift ;;
	--policies) policies=1 && shift ;;
	--restart) restart=1 && shift ;;
	--on-partner)
		[[ ${2:--} != -* ]] || usage
		on_partner=$2 && shift 2
		;;
	*) usage ;;
	esac
done

k() { kubectl -n $name "$@"; }
apply() { k apply -f - >/dev/null || exit 2; }
pods() { k get pods -l app="$1" -o name; }
node_of() { k get "$1" -o jsonpath='{.spec.nodeName}'; }
source_in() { sed -n 's/.*"seen":"\([^"]*\)".*/\1/p' | grep . || echo nothing; }
# seen POD [/udp] prints the source address that the partner saw.
seen() { k exec "$1" -- sallyport probe "$partner:$port${2:-}" 2>/dev/null | source_in; }
is_vip() { [[ $1 == "$vip" ]]; }
is_other() { [[ $1 != "$vip" && $1 != nothing ]]; }
is_blocked() { [[ $1 == nothing ]]; }
is_partner() { [[ $1 == "$partner" ]]; }

# report WHAT TEST RESULT
report() {
	if "$2" "$3"; then echo "ok    $1: $3"; else echo "FAIL  $1: $3" && failed=1; fi
}

# eventually WHAT TEST COMMAND... allows a change some time to take effect.
eventually() {
	local result
	for _ in {1..15}; do
		result=$("${@:3}")
		"$2" "$result" && break
		sleep 1
	done
	report "$1" "$2" "$result"
}

# route DESTINATION [EXCLUSIVE]
route() {
	apply <<YAML
apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: $name, annotations: {sallyport.dev/allow-deletion: "true"}} # for deletion-policy.yml
spec:
  vip: $vip
  exclusive: ${2:-false}
  namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: $name}}
  podSelector: {matchLabels: {route: $name}}
  destinations: [{$1, ports: [{port: $port}, {port: $port, protocol: UDP}]}]
  callbacks: [{from: [$partner/32], ports: [{port: $port}]}]
YAML
	kubectl wait egressroute/$name --for=condition=Programmed --timeout=2m >/dev/null || exit 2
}

read -r home agents image secrets < <(kubectl get daemonsets -A -l app.kubernetes.io/name=sallyport,app.kubernetes.io/component=agent \
	-o jsonpath='{range .items[*]}{.metadata.namespace} {.metadata.name} {.spec.template.spec.containers[0].image} {.spec.template.spec.imagePullSecrets[*].name}{"\n"}{end}')
[[ ${image:-} ]] || { echo "Sallyport is not installed in this cluster" >&2 && exit 2; }
own=app.kubernetes.io/managed-by
if [[ $(kubectl get namespaces -l "$own=$name,kubernetes.io/metadata.name=$name" -o name) ]]; then # an earlier run's
	kubectl delete egressroute/$name namespace/$name --ignore-not-found --timeout=2m >/dev/null || exit 2
fi
kubectl create -f - >/dev/null <<<"{apiVersion: v1, kind: Namespace, metadata: {name: $name, labels: {$own: $name, pod-security.kubernetes.io/enforce: restricted}}}" ||
	{ echo "To remove an earlier run's objects: kubectl delete egressroute,namespace $name" >&2 && exit 2; }
trap 'kubectl delete egressroute/$name namespace/$name --ignore-not-found --timeout=2m >/dev/null' EXIT

pull=''
for secret in $secrets; do
	kubectl -n "$home" get secret "$secret" -o jsonpath='{"{"}"apiVersion": "v1", "kind": "Secret", "metadata": {"{"}"name": "{.metadata.name}"}, "type": "{.type}", "data": {.data}}' | k create -f - >/dev/null || exit 2
	pull+="{name: $secret}, "
done

# pod_spec ARGUMENTS prints the fields of a pod that runs sallyport and meets the Pod Security Standard "restricted".
pod_spec() {
	echo "nodeSelector: {kubernetes.io/os: linux}, terminationGracePeriodSeconds: 1, imagePullSecrets: [$pull], automountServiceAccountToken: false," \
		"securityContext: {runAsNonRoot: true, runAsUser: 65534, seccompProfile: {type: RuntimeDefault}}," \
		"containers: [{name: sallyport, image: '$image', args: [$1]," \
		"securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}}]"
}

# The first route has only a wildcard, so that the partner is steered only if an agent has seen a DNS response.
route "host: '*.$name.svc.${CLUSTER_DOMAIN:-cluster.local}'"
for app in selected other; do
	apply <<YAML
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: $app}
spec:
  selector: {matchLabels: {app: $app}}
  template:
    metadata: {labels: {app: $app, route: $([[ $app == selected ]] && echo $name || echo none)}}
    spec: {tolerations: [{operator: Exists}], $(pod_spec reflect)}
YAML
done
apply <<YAML
{apiVersion: v1, kind: Service, metadata: {name: partner}, spec: {clusterIP: None, ports: [{port: $port}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: partner, labels: {kubernetes.io/service-name: partner}}
addressType: IPv4
endpoints: [{addresses: [$partner]}]
ports: [{port: $port}]
YAML
for app in selected other; do k rollout status daemonset/$app --timeout=5m >/dev/null || exit 2; done
one=$(pods selected | head -n 1)

by_name() { k exec "$one" -- sallyport probe "partner.$name.svc.${CLUSTER_DOMAIN:-cluster.local}:$port" 2>/dev/null | source_in; }
eventually "a name of a wildcard uses the VIP" is_vip by_name

route "cidr: $partner/32"
check_sources() {
	for pod in $(pods selected); do
		node=$(node_of "$pod")
		eventually "a selected pod on $node uses the VIP" is_vip seen "$pod"
		eventually "a selected pod on $node uses the VIP for UDP" is_vip seen "$pod" /udp
	done
	for pod in $(pods other); do eventually "another pod on $(node_of "$pod") does not use the VIP" is_other seen "$pod"; done
}
check_sources

apply <<YAML
apiVersion: v1
kind: Pod
metadata: {name: first, labels: {route: $name}}
spec: {restartPolicy: OnFailure, $(pod_spec "probe, '$partner:$port'")}
YAML
k wait pod/first --for=jsonpath='{.status.phase}'=Succeeded --timeout=2m >/dev/null
report "a new pod's first connection uses the VIP" is_vip "$(k logs first | source_in)"

if [[ $on_partner ]]; then
	apply <<YAML
apiVersion: v1
kind: Service
metadata: {name: callback, annotations: {sallyport.dev/egress-routes: $name}}
spec: {type: LoadBalancer, loadBalancerClass: sallyport.dev/vip, allocateLoadBalancerNodePorts: false, selector: {app: other}, ports: [{port: $port}]}
---
{apiVersion: v1, kind: Service, metadata: {name: nodeport}, spec: {type: NodePort, selector: {app: selected}, ports: [{port: $port}]}}
YAML
	calls() { $on_partner sallyport probe "$1" 2>/dev/null | source_in; }
	for _ in $(pods other); do eventually "a callback shows the caller's address" is_partner calls "$vip:$port"; done
	eventually "a selected pod answers at a NodePort" is_other calls \
		"$(k get "$one" -o jsonpath='{.status.hostIP}'):$(k get service nodeport -o jsonpath='{.spec.ports[0].nodePort}')"
fi

if [[ $restart ]]; then
	restart_all() {
		kubectl get daemonsets -A -l k8s-app=cilium -o jsonpath='{range .items[*]}{.metadata.namespace} daemonset/{.metadata.name}{"\n"}{end}' |
			cat - <(echo "$home daemonset/$agents" && echo "$home statefulset/${agents%agent}gateway") | while read -r namespace object; do
			kubectl -n "$namespace" rollout restart "$object" && kubectl -n "$namespace" rollout status "$object" --timeout=10m || return
		done
	}
	restart_all >/dev/null &
	restarts=$! sources=''
	while kill -0 $restarts 2>/dev/null; do
		for pod in $(pods selected); do sources+=$(seen "$pod")$'\n'; done
	done
	wait $restarts || { echo "FAIL  the restarts did not complete" && failed=1; }
	report "only the VIP is used during restarts" is_vip "$(grep -v nothing <<<"$sources" | sort -u | xargs)"
	check_sources
fi

route "cidr: $partner/32" true
eventually "an exclusive route blocks other pods" is_blocked seen "$(pods other | head -n 1)"

if [[ $policies ]]; then
	apply <<<"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}, policyTypes: [Ingress]}}"
	sleep 3
	eventually "replies pass a policy that denies ingress" is_vip seen "$one"
	apply <<<"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}, policyTypes: [Egress]}}"
	eventually "a policy that denies egress still denies" is_blocked seen "$one"
	k delete networkpolicy deny >/dev/null
	for pod in $(pods selected); do eventually "a pod on $(node_of "$pod") uses the VIP again without the policy" is_vip seen "$pod"; done
fi

if [[ $keep ]] && ((!failed)); then
	route "cidr: $partner/32"
	trap - EXIT
fi
if ((failed)); then echo "Some checks failed. Run: kubectl sallyport doctor"; else echo "All checks passed."; fi
exit $failed
