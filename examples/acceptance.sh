#!/usr/bin/env bash
# Runs steps 2 and 3 of docs/start/acceptance.md. The exit status is 0 only if the last line is PASS.
set -u

usage() {
	cat >&2 <<TEXT
usage: $0 paths [FLAG...]              send from every node through every gateway
       $0 cut GATEWAY NODE [FLAG...]   probe from NODE while you cut GATEWAY off
Each FLAG goes to "sallyport probe". The environment describes the site:
  VIP       the VIP to test
  PARTNER   the address of a host that runs "sallyport reflect"
  GATEWAYS  the gateways' nodes, without a vote-only one
  NODES     all nodes that run pods
  PROBE     only on plain hosts: a node's command that runs sallyport in a selected container
TEXT
	exit 2
}
read -ra gateways <<<"${GATEWAYS:-}"
read -ra nodes <<<"${NODES:-}"
[[ ${VIP:-} && ${PARTNER:-} && ${gateways[0]:-} && ${nodes[0]:-} ]] || usage
command -v jq >/dev/null || { echo "$0 needs jq: install it" >&2 && exit 2; }
target=(probe "$PARTNER:9873" --expect "$VIP" --udp)
verdicts='^(PASS|FAIL|sallyport:)'

if [[ ${PROBE:-} ]]; then
	read -ra in_container <<<"$PROBE"
	probe() { ssh -n "$1" "${in_container[@]}" "${target[@]}" "${@:2}"; }
	lasting_probe() { probe "$@"; }
	move() { for g in "${gateways[@]}"; do ssh -n "$g" sallyport handover "$VIP" --to "$1" 2>&1; done | awk '!/run the command there/ { print; exit } { last = $0 } END { if ($0 == last) print last }'; }
	doctor() { sallyport doctor --http "$(printf 'ssh://%s\n' "${gateways[@]}" "${nodes[@]}" | sort -u | paste -sd, -)"; }
	statuses() { for g; do sallyport status --http "ssh://$g" -o json; done; }
else
	k() { kubectl -n sallyport-check "$@"; }
	pod() { k get pod -l app=selected --field-selector "spec.nodeName=$1" -o name | grep . || ! echo "sallyport: $1 has no test pod: run check-nodes.sh with --keep" >&2; }
	probe() { local pod && pod=$(pod "$1") && k exec "$pod" -- sallyport "${target[@]}" "${@:2}"; }
	# The node that is cut off may run the API server, which would end a kubectl exec. So the probe is a container.
	lasting_probe() {
		local pod name=probe-$$-$RANDOM log='' shown=0 lines told='' end=$((SECONDS + 120))
		pod=$(pod "$1") || return
		k debug "$pod" --quiet --profile=restricted --container "$name" --image "$(k get "$pod" -o 'jsonpath={.spec.containers[0].image}')" \
			-- sallyport "${target[@]}" "${@:2}" || return
		until grep -Eq "$verdicts" <<<"$log" || ((SECONDS > end)); do
			sleep 1
			if lines=$(k logs "$pod" -c "$name" --request-timeout=5s 2>/dev/null) && [[ $lines ]]; then
				log=$lines end=$((SECONDS + 1200))
				tail -n "+$((shown + 1))" <<<"$log"
				shown=$(wc -l <<<"$log")
			elif [[ $log && ! $told ]]; then
				told=1
				echo "The API server does not answer, and the probe continues. If this lasts, restore the node after --for and --max-gap have passed."
			fi
		done
	}
	move() { kubectl sallyport handover "$VIP" --to "$1" 2>&1; }
	doctor() { kubectl sallyport doctor; }
	statuses() { kubectl sallyport status -o json | jq '.gateways[] | select(.status and (.node | IN($ARGS.positional[]))) | .status' --args "$@"; }
fi

# views GATEWAY... prints, as JSON, what each of these gateways knows of the VIP.
views() { statuses "$@" 2>/dev/null | jq -c --arg vip "$VIP" '{name} + (.vips[] | select(.vip == $vip))'; }
# tenure GATEWAY prints the gateway's name and term, and fails unless the gateway holds the VIP.
tenure() { views "$1" | jq -r 'select(.held) | "\(.name) \(.term)"' | grep .; }
verdict() { grep -E "$verdicts" || echo "FAIL: no probe ran"; }
fail() { echo "FAIL: $*" && exit 1; }

paths() {
	local gateway node before results failed=0
	for gateway in "${gateways[@]}"; do
		move "$gateway"
		if ! before=$(tenure "$gateway"); then
			echo "through $gateway: FAIL: it did not take $VIP" && failed=1
			continue
		fi
		results=$(
			for node in "${nodes[@]}"; do echo "$node through $gateway: $(probe "$node" --for 5s --max-gap 2s "$@" 2>&1 | verdict)" & done
			wait
		)
		if [[ $(tenure "$gateway") != "$before" ]]; then
			echo "through $gateway: FAIL: it did not keep $VIP during the probes" && failed=1
			continue
		fi
		sort <<<"$results"
		! grep -qv ': PASS$' <<<"$results" || failed=1
		doctor || { echo "with $gateway as the holder: FAIL: doctor has an error, or lacks an answer" && failed=1; }
	done
	((!failed)) || fail "see the lines above"
}

cut_off() {
	local gateway=$1 node=$2 g others=() before line result='' after end
	for g in "${gateways[@]}"; do [[ $g == "$gateway" ]] || others+=("$g"); done
	[[ $node != "$gateway" ]] || fail "the probe would be cut off too: give another node than $gateway"
	[[ ${others[0]:-} ]] || fail "no gateway could take over: list all gateways in GATEWAYS"
	move "$gateway"
	before=$(tenure "$gateway") || fail "$gateway did not take $VIP"
	while IFS= read -r line; do
		if [[ $line =~ $verdicts ]]; then
			result=$line
		elif [[ $line == *"connected to"* ]]; then
			[[ $(tenure "$gateway") == "$before" ]] || fail "$gateway lost $VIP before the probe began: cut it off only when told to"
			printf '%s\n' "$line" "Now cut $gateway off."
		else
			echo "$line"
		fi
	done < <(lasting_probe "$node" --for 30s "${@:3}" 2>&1)
	[[ $result == PASS ]] || fail "$(verdict <<<"$result" | sed 's/^FAIL: //')"
	end=$((SECONDS + 120))
	until after=$(views "${others[@]}" | grep .); do
		((SECONDS < end)) || fail "no other gateway answers, so the holder of $VIP is unknown"
		sleep 1
	done
	after=$(jq -c 'select(.held)' <<<"$after" | grep .) || fail "no other gateway holds $VIP, so nothing has failed over: cut off $gateway, and no other node"
	jq -er --arg name "${before% *}" --argjson term "${before##* }" \
		'select(.term > $term and .failover.from == $name and .failover.reason != "handed over") | "Holder: \($name) in term \($term), then \(.name) in term \(.term)"' <<<"$after" ||
		fail "$VIP was handed over, which proves no failover: shut the switch port of $gateway, or cut its power"
}

case ${1:-} in
paths) paths "${@:2}" ;;
cut)
	[[ ${2:--} != -* && ${3:--} != -* ]] || usage
	cut_off "${@:2}"
	;;
*) usage ;;
esac
echo PASS
