#!/bin/bash
# Installs the pinned versions of release tools, once, and prints a PATH that begins with them.
# It downloads them from conda-forge if micromamba is in the PATH, and otherwise compiles them.
#
#   PATH=$(packaging/tools.sh goreleaser syft)
set -euo pipefail
for tool in "$@"; do
	conda=$tool
	case $tool in
	goreleaser) version=2.11.2 package=github.com/goreleaser/goreleaser/v2 ;;
	syft) version=1.44.0 package=github.com/anchore/syft/cmd/syft ;;
	helm) version=3.19.0 package=helm.sh/helm/v3/cmd/helm conda=kubernetes-helm ;;
	helm4) version=4.2.0 package=helm.sh/helm/v4/cmd/helm conda=kubernetes-helm tool=helm ;;
	actionlint) version=1.7.12 package=github.com/rhysd/actionlint/cmd/actionlint ;;
	cosign) version=3.0.4 package=github.com/sigstore/cosign/v3/cmd/cosign ;;
	*) echo "tools.sh: $tool: no version is pinned: add it to this script" >&2; exit 1 ;;
	esac
	dir=${XDG_CACHE_HOME:-$HOME/.cache}/sallyport/$tool-$version
	if [ ! -x "$dir/bin/$tool" ]; then
		echo "installing $tool $version, once" >&2
		if command -v micromamba > /dev/null; then
			micromamba create --yes --quiet --prefix "$dir" --override-channels --channel conda-forge "$conda=$version" >&2
		else
			GOBIN=$dir/bin go install "$package@v$version"
		fi
	fi
	PATH=$dir/bin:$PATH
done
echo "$PATH"
