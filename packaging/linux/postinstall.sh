#!/bin/sh
# After an installation or an upgrade, by dpkg or rpm. It enables nothing, because the services need settings first.
set -e
[ -e /etc/sallyport/env ] || [ -L /etc/sallyport/env ] || install -m 644 /usr/share/sallyport/env /etc/sallyport/env

# A chroot may share the host's /run. There, systemctl reports every unit as active.
if [ ! -d /run/systemd/system ] || systemd-detect-virt --quiet --chroot; then exit 0; fi
systemctl daemon-reload

# restart ROLE PORT restarts a service that runs, and waits until it is ready. The next host can be upgraded once this
# script has ended: the gateway then has the connections of every VIP again.
restart() {
	unit=sallyport-$1.service
	if [ -f "/etc/systemd/system/$unit" ]; then
		echo "sallyport: /etc/systemd/system/$unit overrides the package's unit: delete it, and run systemctl reenable $unit" >&2
	fi
	systemctl is-active --quiet "$unit" || return 0
	# Debian's administrators forbid restarts by packages with this program.
	policy=0
	[ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d "$unit" restart || policy=$?
	if [ $policy = 101 ]; then
		echo "sallyport: policy-rc.d forbids a restart, so $unit still runs the previous version: restart it yourself" >&2
		return 0
	fi
	systemctl restart "$unit" && /usr/bin/sallyport status --http "127.0.0.1:$2" --wait 1m > /dev/null ||
		echo "sallyport: $unit is not ready after its restart: read journalctl -u $unit before you upgrade the next host" >&2
}
restart agent 9872
restart gateway 9871
