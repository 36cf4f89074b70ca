#!/bin/bash
# Publishes dist/: pushes and signs the image, pushes the chart, and creates the GitHub release. The workflow runs it on a tag.
# It refuses programs with a known vulnerability.
# It needs skopeo, gh, and GH_TOKEN with write access to the repository's releases and packages.
set -euo pipefail
cd "$(dirname "$0")/.."

version=$(packaging/version.sh)
git rev-parse --quiet --verify "refs/tags/v$version" > /dev/null || { echo "publish: $version is not a release: check out a tag vX.Y.Z, without changes" >&2; exit 1; }
[ -f "dist/sallyport_${version}_image.tar" ] || { echo "publish: dist/ does not have $version: run make dist" >&2; exit 1; }
(cd dist && sha256sum --check --quiet checksums.txt)
image=$(grep -m 1 -o 'image: .*' dist/install.yaml | cut -d ' ' -f 2) # the name that the chart will pull
scratch=$(mktemp -d); trap 'rm -rf "$scratch"' EXIT
tar -xzf "dist/sallyport_${version}_linux_amd64.tar.gz" -C "$scratch" sallyport
packaging/vuln.sh "$scratch/sallyport"
PATH=$(packaging/tools.sh helm cosign)
export DOCKER_CONFIG=$scratch HELM_REGISTRY_CONFIG=$scratch/config.json REGISTRY_AUTH_FILE=$scratch/config.json

skopeo login --username "$GITHUB_ACTOR" --password-stdin "${image%%/*}" <<< "$GH_TOKEN"
skopeo copy --all --digestfile "$scratch/digest" "oci-archive:dist/sallyport_${version}_image.tar" "docker://$image"
cosign sign --yes --recursive "${image%:*}@$(cat "$scratch/digest")"
helm push "dist/sallyport-$version.tgz" "oci://${image%/*}/charts"
gh release create "v$version" dist/* --verify-tag --title "Sallyport $version" --notes "See CHANGELOG.md." --prerelease="$([[ $version = *-* ]] && echo true || echo false)"
