#!/bin/sh
# Prints the version of the checkout, which the programs, the image, the chart and the packages all carry.
# On the tag vX.Y.Z it is X.Y.Z. Anywhere else it is a pre-release of the next patch version, such as 0.2.1-dev.412.g1a2b3c4,
# so that Helm, dpkg and rpm order it after the last release and before the next.
set -eu
cd "$(dirname "$0")/.."
tags() { git tag "$@" | sed -nE 's/^v([0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.]+)?)$/\1/p'; }
newest() { tr - '~' | sort -V | tail -n 1 | tr '~' -; } # sort puts 1.0.0~rc.1 before 1.0.0

[ -e .git ] || { echo devel; exit; }
dirty=$(git status --porcelain --untracked-files=no)
tag=$(tags --points-at HEAD | newest)
if [ -n "$tag" ] && [ -z "$dirty" ]; then echo "$tag"; exit; fi

# A shallow clone has no tags, but it has the records in e2e/released/.
last=$({ tags --merged HEAD; ls e2e/released; } | grep -E '^[0-9]+\.[0-9]+\.[0-9]+$' | newest)
echo "${last%.*}.$((${last##*.} + 1))-dev.$(git rev-list --count HEAD).g$(git rev-parse --short=7 HEAD)${dirty:+.dirty}"
