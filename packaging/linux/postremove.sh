#!/bin/sh
# After a removal or an upgrade. The gossip key, the manifests and the audit log are the administrator's, and stay.
[ ! -d /run/systemd/system ] || systemctl daemon-reload
