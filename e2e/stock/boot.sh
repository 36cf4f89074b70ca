#!/bin/bash
# Boots one node, with systemd as PID 1. The caller provides the network namespace and the cgroups.
#
#   boot.sh power CGROUP DISK DEBIAN PROGRAMS
#
# The node shares the machine's kernel. This hides the following from the tests:
# - The kernel's boot ID and the uptime survive a reboot. The CNI plugin therefore acts as it does five minutes after a boot,
#   and lets the pods that no route selects start before the agent.
# - udev does not run, because /sys is read-only. A restart of networkd then removes no foreign rules or routes, so the
#   tests also run `networkctl reconfigure`, which does.
# - No kernel module is loaded or missing, and only the sysctls of the network namespace can be changed.
set -euo pipefail
stage=$1
cgroup=$2
disk=$3
debian=$4
programs=$5

case $stage in
power)
	exec unshare --mount --pid --uts --ipc --fork --kill-child bash "$0" cgroup "${@:2}"
	;;
cgroup)
	# Only PID 1 joins. With cgroup v2, a process that systemd cannot see would keep it from enabling any controller.
	for procs in /sys/fs/cgroup/{,*/}"$cgroup"/cgroup.procs; do
		if [ -e "$procs" ]; then echo 0 > "$procs"; fi
	done
	exec unshare --cgroup bash "$0" init "${@:2}"
	;;
esac

# All nodes share Debian's files. /var is a plain directory, because containerd cannot stack overlays on an overlay.
mkdir -p "$disk"/{root,work}
[ -d "$disk/var" ] || cp -a "$debian/var" "$disk/var"
mount -t overlay -o "lowerdir=$debian,upperdir=$disk/changes,workdir=$disk/work,index=off" overlay "$disk/root"
cd "$disk/root"
mount --bind "$disk/var" var
mount --bind -o ro "$programs" usr/local/bin
mount -t tmpfs -o mode=755 tmpfs run
cat /proc/sys/kernel/random/uuid > run/boot-id # see kubelet.service

mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
# The kubelet insists on three sysctls and on no swap. Files cover them, so that the machine keeps its own settings.
cover() {
	echo "$2" > "$disk/${1##*/}"
	mount --bind "$disk/${1##*/}" "proc/$1"
}
cover sys/kernel/panic 10
cover sys/kernel/panic_on_oops 1
cover sys/vm/overcommit_memory 1
cover swaps "$(head -n 1 /proc/swaps)"

mount -t sysfs -o ro sysfs sys
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
	mount -t cgroup2 cgroup2 sys/fs/cgroup
else
	mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
	for path in /sys/fs/cgroup/*; do
		name=${path##*/}
		if [ -L "$path" ]; then
			cp -P "$path" ".$path"
			continue
		fi
		mkdir ".$path"
		case $name in
		unified) mount -t cgroup2 cgroup2 ".$path" ;;
		systemd) mount -t cgroup -o none,name=systemd cgroup ".$path" ;;
		*) mount -t cgroup -o "$name" cgroup ".$path" ;;
		esac
	done
	mount -o remount,ro sys/fs/cgroup # or systemd mounts further controllers, for the whole machine
fi

mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/{null,zero,full,random,urandom,tty} dev/
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s null dev/kmsg
ln -s null dev/console

mkdir -p .machine
pivot_root . .machine
cd /
hash -r
umount --lazy /.machine
mount --make-rshared /
exec env -i container=other /usr/bin/setpriv --bounding-set -sys_module,-sys_time,-sys_rawio /lib/systemd/systemd
