#!/bin/bash
# Builds releases in scratch clones, and runs a command with their directory in SALLYPORT_DIST. `make test-all AREA=dist` runs it.
# The clones have the checkout's tracked files, with their uncommitted changes. The checkout itself gets no tag.
#
#   try.sh COMMAND...   if SALLYPORT_DIST is set, it keeps the releases there, and reuses them
set -euo pipefail
cd "$(dirname "$0")/.."
if [ -n "${SALLYPORT_DIST:-}" ]; then dir=$(realpath "$SALLYPORT_DIST"); else dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; fi
commit=$(git -c user.name=try -c user.email=try@sallyport.test stash create)
commit=${commit:-$(git rev-parse HEAD)} # once: a commit during the run must not change the later builds

# release NAME VERSION STEP... builds into $dir/NAME/dist.
release() {
	[ ! -e "$dir/$1/done" ] || return 0
	rm -rf "${dir:?}/$1"
	git clone --quiet --shared --no-tags --no-checkout . "$dir/$1"
	git -C "$dir/$1" checkout --quiet --detach "$commit"
	git -C "$dir/$1" tag "v$2"
	IMAGE=release.sallyport.test/sallyport "$dir/$1/packaging/dist.sh" "${@:3}"
	touch "$dir/$1/done"
}
release current 0.91.0
release previous 0.90.0 programs
release again 0.91.0 programs

SALLYPORT_DIST=$dir "$@"
