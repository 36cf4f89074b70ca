#!/bin/bash
# What runs inside of a node. "init" is its PID 1: it gives the node standard paths of
# its own by bind mounts and starts the container runtime, the kubelet, kube-proxy and the CNI's
# daemons. When it dies, the kernel kills every process of the node, containers included.
#
# kube-proxy and the CNI's daemons are not pods, because no registry has their images. They
# also run while the API server is away after a boot, which hides a node without Services.
#
#   node.sh init DIR PROGRAMS NAME CGROUP IMAGE...
#   node.sh start DIR PROGRAMS kubelet|kube-proxy
set -euo pipefail
verb=$1 dir=$2 programs=$3 name=$4; shift 4
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

start() { # PROGRAM: its options are in a file, one a line
	mapfile -t options < "$dir/$1.options"
	local program=$programs/$1
	if [ -e "$dir/$1.program" ]; then program=$(cat "$dir/$1.program"); fi
	setsid "$program" "${options[@]}" >> "$dir/$1.log" 2>&1 < /dev/null &
	echo $! > "/run/$1.pid"
}
if [ "$verb" = start ]; then start "$name"; exit; fi

cgroup=$1; shift
# /sys is to be this network namespace's own. A BPF program at the root of cgroup v2 is to affect this node's pods only.
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then # v2 alone: the node's cgroup becomes the root of a cgroup namespace
	if [ "$verb" = init ]; then
		echo 0 > "/sys/fs/cgroup/$cgroup/cgroup.procs"
		exec unshare --cgroup bash "$0" init-in-cgroup "$dir" "$programs" "$name" "$cgroup" "$@"
	fi
	umount -l /sys
	mount -t sysfs sysfs /sys
	mount -t cgroup2 cgroup2 /sys/fs/cgroup
	# A cgroup that has processes cannot pass its controllers on.
	mkdir /sys/fs/cgroup/daemons
	echo 0 > /sys/fs/cgroup/daemons/cgroup.procs
	read -ra controllers < /sys/fs/cgroup/cgroup.controllers
	echo "${controllers[@]/#/+}" > /sys/fs/cgroup/cgroup.subtree_control
else # the hierarchies of v1 stay the machine's
	mkdir -p "$dir/cgroup"
	mount --rbind /sys/fs/cgroup "$dir/cgroup"
	umount -l /sys
	mount -t sysfs sysfs /sys
	mount --rbind "$dir/cgroup" /sys/fs/cgroup
	umount -l "$dir/cgroup"
	own_cgroup=/sys/fs/cgroup/unified/$cgroup
	if [ -d "$own_cgroup" ]; then mount --bind "$own_cgroup" /sys/fs/cgroup/unified; fi
fi
hostname "$name"
mount --bind "$dir/hosts" /etc/hosts
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/lock /run/netns
# The kubelet sets these three, which have no namespace: it finds them as it wants
# them, and leaves the machine's own alone. This hides only a node's reboot after an oops.
set_aside() { echo "$2" > "$dir/sysctl-${1##*/}"; mount --bind "$dir/sysctl-${1##*/}" "/proc/sys/$1"; }
set_aside kernel/panic 10
set_aside kernel/panic_on_oops 1
set_aside vm/overcommit_memory 1
own() { mkdir -p "$dir/$1" "$2"; mount --bind "$dir/$1" "$2"; }
own var-lib /var/lib
own var-log /var/log
own etc-cni /etc/cni
own opt-cni /opt/cni
own etc-containerd /etc/containerd
# A node's disk outlives its reboot even if TMPDIR is a tmpfs, which the agent would report. An overlay hides the type.
if [ "$(stat -f -c %T "$dir")" = tmpfs ]; then
	for top in etc opt; do
		mkdir -p "$dir/empty" "$dir/$top-work"
		mount -t overlay -o "lowerdir=$dir/empty,upperdir=$dir/$top-cni,workdir=$dir/$top-work" overlay "/$top/cni"
	done
fi
mkdir -p /var/lib/kubelet /var/lib/containerd /var/lib/cni /var/log/pods /var/log/containers
mount --make-rshared /

# shellcheck source=/dev/null
. "$dir/runtime.sh"
had_pods=$(ls /var/log/pods)
# One that asks a containerd that is not ready to be asked gives up, and systemd would start it again.
until start kubelet; sleep 1; kill -0 "$(cat /run/kubelet.pid)" 2>/dev/null; do :; done
# As pods, the daemons would start together with the node's other containers, such as the agent. They lose that race here.
no_container_yet() { [ -z "$(find /var/log/pods -name '*.log' -newer /run/kubelet.pid -print -quit)" ]; }
deadline=$((SECONDS + 20))
while [ -n "$had_pods" ] && [ $SECONDS -lt $deadline ] && no_container_yet; do sleep 0.2; done
for daemon in kube-proxy $(cat "$dir/daemons"); do start "$daemon"; done
trap 'exit 0' TERM
while true; do wait || true; sleep 1; done
