#!/bin/sh
# Before a removal. dpkg gives "remove" and rpm gives 0. Any other argument is an upgrade, which must keep the rules.
set -e
case $1 in remove | 0) ;; *) exit 0 ;; esac
[ -d /run/systemd/system ] || exit 0
units="sallyport-agent.service sallyport-gateway.service"

# A Kubernetes node may have the package only for its commands. The rules there belong to the chart's pods.
if grep -qs '^SALLYPORT_NODE_IP=.' /etc/sallyport/env || systemctl is-enabled --quiet $units || systemctl is-active --quiet $units; then
	systemctl disable --now $units
	if [ "$(systemctl is-enabled sallyport-cleanup.service)" != masked ] && ! systemctl start sallyport-cleanup.service; then
		echo "sallyport: cleanup failed, so the package stays: read journalctl -u sallyport-cleanup, or skip it with systemctl mask sallyport-cleanup" >&2
		exit 1
	fi
fi
