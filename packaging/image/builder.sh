# Functions around buildah, for the scripts that source this file. They keep their images in Sallyport's cache directory,
# and never pull one.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/sallyport
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
debian=localhost/debian:bookworm
native=$(go env GOHOSTARCH)

buildah() { command buildah --root "$cache/containers" --runroot "$cache/containers-run" "$@"; }

# debian_image makes the base image from Debian's packages, once.
debian_image() (
	mkdir -p "$cache"
	exec 9> "$cache/containers.lock"; flock 9
	buildah inspect --type image "$debian" > /dev/null 2>&1 && return
	echo "making $debian with debootstrap, once: about a minute" >&2
	root=$(mktemp -d); trap 'rm -rf --one-file-system "$root"' EXIT
	chmod 755 "$root"
	debootstrap --variant=minbase bookworm "$root" > /dev/null
	echo 'deb http://deb.debian.org/debian-security bookworm-security main' >> "$root/etc/apt/sources.list"
	rm -rf "$root"/dev/* "$root"/var/cache/apt/archives/*.deb "$root"/var/lib/apt/lists/*_* "$root"/usr/share/{doc,man,info,locale}/*
	container=$(buildah from scratch)
	buildah add --quiet "$container" "$root" /
	buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
	buildah commit --quiet --rm "$container" "$debian" > /dev/null
)

# build_image ARCHITECTURE OPTION... builds the Dockerfile, with more options of `buildah build`.
build_image() {
	debian_image
	# Buildah 1.28 does not set BUILDPLATFORM itself.
	buildah build --pull-never --isolation chroot --platform "linux/$1" --build-arg BUILDPLATFORM="linux/$native" --build-arg DEBIAN_IMAGE="$debian" "${@:2}" "$repository"
}
