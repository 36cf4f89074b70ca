#!/bin/sh
# Unpacks Debian packages, their dependencies and the CA certificates into a root file system. It runs in the Dockerfile.
#
#   unpack.sh ROOT ARCHITECTURE PACKAGE...
#
# A package written as PACKAGE/alone comes without its dependencies, for one that depends on tools for its installation.
set -eu
root=$1 arch=$2; shift 2
export DEBIAN_FRONTEND=noninteractive

# The bundle is generated at installation, and is the same for all architectures.
apt-get update -qq
apt-get install -y -qq --no-install-recommends ca-certificates
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/ca-certificates.crt"
install -D -m 644 /usr/share/common-licenses/GPL-2 "$root/usr/share/common-licenses/GPL-2"

# With an empty status file, apt downloads every dependency.
mkdir -p /debs/partial "$root/var/lib/dpkg/status.d"
touch /debs/status
for_target() { apt-get -qq -o APT::Architecture="$arch" -o APT::Architectures="$arch" -o Dir::State::status=/debs/status -o Dir::Cache::archives=/debs "$@"; }
for_target update
whole= alone=
for package; do
	case $package in */alone) alone="$alone ${package%/alone}" ;; *) whole="$whole $package" ;; esac
done
for_target install -y --download-only --no-install-recommends $whole
[ -z "$alone" ] || (cd /debs && for_target -o APT::Sandbox::User=root download $alone)
for deb in /debs/*.deb; do
	dpkg-deb --extract "$deb" "$root"
	# Vulnerability scanners and syft read the packages' versions here.
	dpkg-deb --field "$deb" > "$root/var/lib/dpkg/status.d/$(dpkg-deb --field "$deb" Package)"
done
cp -L /etc/os-release "$root/etc/"

cd "$root"
find usr/share/doc ! -type d ! -name copyright -delete
rm -rf usr/share/man usr/share/lintian usr/share/bash-completion usr/lib/*/gconv
mkdir -p run
mkdir -m 1777 tmp
