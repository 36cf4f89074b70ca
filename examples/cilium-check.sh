#!/usr/bin/env bash
# Runs check-nodes.sh with the checks of NetworkPolicy, which Cilium enforces.
exec bash "$(dirname "$0")/check-nodes.sh" "$@" --policies
