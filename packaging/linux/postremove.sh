#!/bin/sh
# After a removal or an upgrade. The gossip key, the manifests and the audit log are the administrator's, and stay.
[ "$1" != purge ] || rm -f /etc/sallyport/env
[ ! -d /run/systemd/system ] || systemctl daemon-reload
