#!/bin/bash
# Builds a release into dist/. `make dist` runs it, and docs/install.md lists the files.
#
#   dist.sh [STEP...]   the steps are programs, image, chart and checksums; default: all
#
# IMAGE is the repository that the image is named after, and that the chart and install.yaml pull from.
# DOWNLOADS is the URL under which the krew manifest expects vVERSION/FILE.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
. packaging/image/builder.sh

VERSION=$(packaging/version.sh)
[ "$VERSION" != devel ] || { echo "dist: this directory is not a Git checkout, so it has no version: build from a clone" >&2; exit 1; }
[ -n "${IMAGE:-}" ] || echo "dist: without IMAGE, the chart and install.yaml name an image that is not published: preload or mirror it, or give IMAGE" >&2
: "${IMAGE:=ghcr.io/sallyport/sallyport}" "${DOWNLOADS:=https://github.com/sallyport/sallyport/releases/download}"
[[ $IMAGE =~ ^[a-z0-9.-]+(:[0-9]+)?(/[a-z0-9._-]+)+$ ]] || { echo "dist: IMAGE=$IMAGE: give a repository without a tag, such as registry.example.com/sallyport" >&2; exit 1; }
PATH=$(packaging/tools.sh goreleaser syft helm)
export VERSION DOWNLOADS SYFT_CHECK_FOR_APP_UPDATE=false GOFLAGS=-trimpath CGO_ENABLED=0
# GoReleaser knows the commit's date only in a clone that has a remote.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct) COMMIT_DATE=$(git log -1 --format=%cI)
export SOURCE_DATE_EPOCH COMMIT_DATE
work=dist/work

programs() {
	mkdir -p $work/completions
	go build -buildvcs=false -o $work/ ./cmd/sallyport
	for shell in bash zsh fish; do $work/sallyport completion $shell > $work/completions/sallyport.$shell; done
	# A snapshot uploads nothing, and takes its version from us. An archive lists the programs in the order in which their builds end.
	goreleaser release --parallelism 1 --snapshot --config packaging/goreleaser.yaml
	mv $work/goreleaser/*.{tar.gz,zip,deb,rpm,spdx.json} dist/
	mv $work/goreleaser/krew/sallyport.yaml dist/krew.yaml
}

image() {
	local arch list=localhost/sallyport-dist:$$ archive=dist/sallyport_${VERSION}_image.tar
	buildah manifest create $list > /dev/null
	for arch in amd64 arm64; do
		mkdir -p $work/$arch
		tar -xzf "dist/sallyport_${VERSION}_linux_$arch.tar.gz" -C $work/$arch sallyport sallyport-cni sallyport-cloud
		# Without --layers nothing is cached, so that a release has Debian's current packages.
		build_image $arch --quiet --manifest $list --iidfile $work/$arch.id --timestamp "$SOURCE_DATE_EPOCH" \
			--build-arg VERSION="$VERSION" --build-context programs=$work/$arch > /dev/null
		buildah push --quiet "$(cat $work/$arch.id)" oci-archive:$work/$arch.tar
		syft scan --quiet oci-archive:$work/$arch.tar --source-name "$IMAGE" --source-version "$VERSION" --output "spdx-json=dist/sallyport_${VERSION}_image_$arch.spdx.json"
	done
	buildah manifest push --quiet --all --rm --format oci $list "oci-archive:$archive:$IMAGE:$VERSION"
	buildah rmi "$(cat $work/amd64.id)" "$(cat $work/arm64.id)" > /dev/null
}

chart() {
	mkdir -p $work/chart
	cp -r charts/sallyport/. LICENSE $work/chart
	sed -i "s|^  repository: .*|  repository: $IMAGE|" $work/chart/values.yaml
	helm package $work/chart --version "$VERSION" --app-version "$VERSION" --destination dist
	# The chart validates its VIP, so it renders an example that the placeholder then replaces.
	{
		cat packaging/install-head.yaml
		helm template sallyport "dist/sallyport-$VERSION.tgz" --namespace sallyport --kube-version 1.31.0 --no-hooks \
			--set 'gateway.vips={192.0.2.251},gossip.existingSecret=sallyport-gossip-key' |
			sed -e 's/192\.0\.2\.251/YOUR_VIP/g' -e '/^ *\(helm\.sh\/chart\|app\.kubernetes\.io\/managed-by\): /d'
	} > dist/install.yaml
}

checksums() {
	rm -rf $work
	(cd dist && sha256sum -- * > .sums && mv .sums checksums.txt)
}

[ $# -gt 0 ] || set -- programs image chart checksums
rm -rf dist
for step in "$@"; do
	case $step in
	programs | image | chart | checksums) echo "== dist $VERSION: $step"; $step ;;
	*) echo "dist: $step: choose programs, image, chart or checksums" >&2; exit 1 ;;
	esac
done
