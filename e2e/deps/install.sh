#!/bin/bash
# Installs the Debian packages of the commands and files that are missing, and prints their names first.
# It removes no package, starts no service, and disables the services of the packages that it installs.
#
#   install.sh NEED:PACKAGE...
#
# NEED is a command or an absolute path. Commas separate alternatives, as in chromium,google-chrome:chromium.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
root=${DPKG_ROOT:-} # only tests set it

present() {
	local need
	for need in ${1//,/ }; do
		case $need in
		/*) [ ! -e "$need" ] || return 0 ;;
		*) ! command -v "$need" > /dev/null || return 0 ;;
		esac
	done
	return 1
}

fail() {
	echo "$*" >&2
	exit 1
}

service_links() {
	find "$root/etc/systemd" "$root"/etc/rc?.d -type l 2> /dev/null || true
}

# is_new is false for a link that was there before the installation: the user may have a service of the same name.
is_new() {
	[ -L "$1" ] && ! grep -qxF "$1" <<< "$links_before"
}

# disable_services undoes what a package's scripts enabled. They keep their record of it, so an upgrade enables nothing.
disable_services() {
	local file name link
	while read -r file; do
		name=${file##*/}
		case $file in
		*/systemd/system/*/* | */systemd/user/*/*) ;;
		*/systemd/system/* | */systemd/user/*)
			while read -r link; do
				! is_new "$link" || { rm "$link" && echo "disabled $name"; }
			done < <(find "$root/etc/systemd" -lname "*/$name" 2> /dev/null)
			;;
		/etc/init.d/*)
			for link in "$root"/etc/rc[2-5S].d/S??"$name"; do
				! is_new "$link" || mv "$link" "${link%/*}/K01$name"
			done
			;;
		esac
	done < <(dpkg-query --listfiles "$@" 2> /dev/null) | sort -u
}

missing=()
packages=()
for pair in "$@"; do
	present "${pair%:*}" && continue
	missing+=("${pair%%[,:]*}")
	[[ " ${packages[*]} " == *" ${pair#*:} "* ]] || packages+=("${pair#*:}")
done
[ ${#missing[@]} != 0 ] || exit 0

echo "missing: ${missing[*]}"
command -v apt-get > /dev/null || fail "install your distribution's equivalents of these Debian packages: ${packages[*]}"
[ "$(id -u)" = 0 ] || fail "installing needs root: run make with sudo, or install these packages yourself: ${packages[*]}"

install=(apt-get install --quiet=2 --yes --no-remove --no-upgrade --no-install-recommends -o DPkg::Lock::Timeout=300
	-o DPkg::Options::=--force-confold) # dpkg would ask about a configuration file that exists already
apt-get update --quiet=2 || echo "apt-get update failed: using the package lists that are there" >&2
plan=$(LC_ALL=C "${install[@]}" --simulate --quiet=0 "${packages[@]}" 2>&1) ||
	fail "$plan"$'\n'"nothing was changed: apt cannot install ${packages[*]}, or only by removing a package"
# The line of an upgrade has the old version in brackets after the name.
mapfile -t new < <(awk '$1 == "Inst" && $3 !~ /^\[/ { print $2 }' <<< "$plan")
mapfile -t upgraded < <(awk '$1 == "Inst" && $3 ~ /^\[/ { print $2 }' <<< "$plan")
echo "installing ${packages[*]}"
echo "  new packages: ${new[*]:-none}"
[ ${#upgraded[@]} = 0 ] || echo "  upgraded as dependencies: ${upgraded[*]}"

links_before=$(service_links)
scratch=$(mktemp -d)
# An interrupted or failed installation may have enabled services, too.
trap '[ ${#new[@]} = 0 ] || disable_services "${new[@]}"; rm -rf "$scratch"' EXIT
# Package scripts start services through these two commands. A policy-rc.d would also affect other installations, and
# would stay behind if this script were killed. SYSTEMD_OFFLINE stops the scripts that call systemctl themselves.
ln -s /bin/true "$scratch/invoke-rc.d"
ln -s /bin/true "$scratch/deb-systemd-invoke"
DEBIAN_FRONTEND=noninteractive SYSTEMD_OFFLINE=1 NEEDRESTART_SUSPEND=1 \
	"${install[@]}" -o "DPkg::Path=$scratch:/usr/sbin:/usr/bin:/sbin:/bin" "${packages[@]}" < /dev/null > "$scratch/log" ||
	fail "$(cat "$scratch/log")"$'\n'"apt could not install ${packages[*]}"

for pair in "$@"; do
	present "${pair%:*}" || fail "${pair%:*} is still missing, although the package ${pair#*:} is installed: reinstall that package"
done
