#!/bin/sh
# After an installation or an upgrade, by dpkg or rpm. It enables nothing, because the services need settings first.
set -e
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload

# restart ROLE PORT restarts a service that runs, and waits until it is ready. The next host can be upgraded once this
# script has ended: the gateway then has the connections of every VIP again.
restart() {
	unit=sallyport-$1.service
	if [ -f "/etc/systemd/system/$unit" ]; then
		echo "sallyport: /etc/systemd/system/$unit overrides the package's unit: delete it, and run systemctl reenable $unit" >&2
	fi
	systemctl is-active --quiet "$unit" || return 0
	systemctl restart "$unit" && /usr/bin/sallyport status --http "127.0.0.1:$2" --wait 1m > /dev/null ||
		echo "sallyport: $unit is not ready after its restart: read journalctl -u $unit before you upgrade the next host" >&2
}
restart agent 9872
restart gateway 9871
