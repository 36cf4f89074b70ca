#!/bin/sh
# Before a removal. dpkg gives "remove" and rpm gives 0. Any other argument is an upgrade, which must keep the rules.
set -e
case $1 in remove | 0) ;; *) exit 0 ;; esac
units="sallyport-agent.service sallyport-gateway.service"

# rpm deletes a ghost file without the copy that it keeps of edited settings.
if [ "$1" = 0 ] && [ -f /etc/sallyport/env ] && [ "$(cat /etc/sallyport/env)" != "$(cat /usr/share/sallyport/env)" ]; then
	cp -p /etc/sallyport/env /etc/sallyport/env.rpmsave
fi

# In an image or a chroot no service runs. Links that stayed would enable the services at the next installation.
if [ ! -d /run/systemd/system ] || systemd-detect-virt --quiet --chroot; then
	! command -v systemctl > /dev/null || systemctl --no-reload disable $units || true
	exit 0
fi

# A Kubernetes node may have the package only for its commands. The rules there belong to the chart's pods.
if grep -qs '^SALLYPORT_NODE_IP=.' /etc/sallyport/env || systemctl is-enabled --quiet $units || systemctl is-active --quiet $units; then
	systemctl disable --now $units
	if [ "$(systemctl is-enabled sallyport-cleanup.service)" != masked ] && ! systemctl start sallyport-cleanup.service; then
		echo "sallyport: cleanup failed, so the package stays, with its services stopped and disabled: read journalctl -u sallyport-cleanup, or skip it with systemctl mask sallyport-cleanup" >&2
		exit 1
	fi
fi
