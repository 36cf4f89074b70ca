#!/bin/bash
# Installs Debian for the nodes. It needs the functions of packaging/image/builder.sh.
#
#   debian.sh DIR    writes DIR/root, a node's root file system, and DIR/base.tar, the base layer of the images
dir=$1
root=$dir/root

debian_image
container=$(buildah from --quiet --pull-never "${debian:?}")
cp -a "$(buildah mount "$container")" "$root"
buildah rm "$container" > /dev/null

inside() {
	# shellcheck disable=SC2016
	DEBIAN_FRONTEND=noninteractive LC_ALL=C unshare --mount --pid --fork \
		sh -ec 'mount --bind /dev "$0/dev"; mount -t proc proc "$0/proc"; exec chroot "$0" "$@"' "$root" "$@"
}
install() {
	inside apt-get install --yes --quiet --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "$@" > /dev/null
	inside apt-get clean
}
cp --dereference /etc/resolv.conf /etc/hosts "$root/etc/"
inside apt-get update --quiet > /dev/null

# kube-proxy, flannel and Calico run these. Each node unpacks the layer in each run, so it lacks what no pod uses.
install iptables nftables ipset iproute2 conntrack
tar -C "$root" -cf "$dir/base.tar" --exclude=./etc/{resolv.conf,hosts} --exclude=./var/{cache,lib,log}/'*' --exclude=./usr/share \
	--exclude={'perl*',gconv,'*apt*','*dpkg*'} .

install systemd systemd-sysv systemd-resolved dbus udev containerd runc containernetworking-plugins ethtool procps kmod libnss-myhostname
rm -rf "$root"/var/lib/apt/lists/*_* "$root/var/lib/dbus/machine-id"
mkdir -p "$root/opt/cni"
cp -a "$root/usr/lib/cni" "$root/opt/cni/bin"
inside systemctl --quiet enable systemd-networkd systemd-resolved containerd
ln -s ../kubelet.service "$root/etc/systemd/system/multi-user.target.wants/"
# A node has no console, no disk device and no package mirror.
inside systemctl --quiet mask console-getty.service getty-static.service apt-daily.timer apt-daily-upgrade.timer fstrim.timer \
	e2scrub_all.timer e2scrub_reap.service
