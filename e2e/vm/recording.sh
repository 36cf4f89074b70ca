#!/bin/sh
# Records the kernel objects of tests on this host, and loads them on other kernels under QEMU. See e2e/recording.
#
#	e2e/vm/recording.sh all|sample SERIES...
#
# Run it as root in the repository's root, after `make build`. If SALLYPORT_RECORDING names a directory, the recording stays
# there, and a directory that has one already is only loaded.
set -eu
export CGO_ENABLED=0 GOFLAGS=-trimpath SALLYPORT_BIN="${SALLYPORT_BIN:-$PWD/bin/sallyport}"
extent=$1
shift
if [ -z "${SALLYPORT_RECORDING:-}" ]; then
	SALLYPORT_RECORDING=$(mktemp -d)
	trap 'rm -r "$SALLYPORT_RECORDING"' EXIT
fi
export SALLYPORT_RECORDING
mkdir -p "$SALLYPORT_RECORDING"

status=0
tests() { bin/checks test -vet=off -count=1 "$@" || status=1; }
if [ -z "$(ls "$SALLYPORT_RECORDING")" ]; then
	echo "== Recording: $extent"
	views='-run=^TestTheKernelAcceptsEveryTableOfAnyView$'
	if [ "$extent" = sample ]; then
		go test -vet=off -count=1 "$views" ./agent -rapid.checks=5 || status=1
		tests '-run=^TestARouteWorksWithEachFieldAtItsLimit$' ./e2e
	else
		tests "$views" ./agent
		tests -short -parallel="${LABS:-7}" '-skip=^(TestMany|TestRecordWhatAReleaseStores)' ./e2e
	fi
fi
for series; do
	echo "== Linux $series loads the recording"
	go test -vet=off -count=1 -timeout=0 -exec "$PWD/bin/vm $series" -run '^TestTheKernelAcceptsTheRecording$' ./e2e/recording || status=1
done
exit $status
