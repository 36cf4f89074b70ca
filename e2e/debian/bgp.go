package debian

import (
	"context"
	"fmt"
	"runtime"
)

// unpackBGP adds a script to "scripts" for each daemon. An installation would start the daemons on the host.
// FRR needs the group frrvty and writes to /var/tmp, so it gets a mount namespace with both.
const unpackBGP = `set -e
for package in ./*.deb; do dpkg-deb -x "$package" tree; done
mkdir -p tree/scripts
printf 'root:x:0:\nfrrvty:x:1:root\n' > tree/group
cat > tree/scripts/bird <<'END'
#!/bin/sh
root=${0%/*}/..
libraries=$(echo "$root"/lib/*-linux-* "$root"/usr/lib/*-linux-* "$root"/usr/lib/*-linux-*/frr | tr ' ' :)
loader=$(find "$root" -type f -name 'ld-linux*')
[ "${0##*/}" != bird ] || exec "$loader" --library-path "$libraries" "$root/usr/sbin/bird" "$@"
exec unshare --mount sh -ec 'mount --bind "$0/group" /etc/group; mount -t tmpfs none /var/tmp; exec "$@"' \
	"$root" "$loader" --library-path "$libraries" "$root/usr/lib/frr/${0##*/}" --user root --group root "$@"
END
chmod +x tree/scripts/bird
for daemon in zebra bfdd bgpd; do ln -s bird "tree/scripts/$daemon"; done`

// BGP returns a directory with BIRD 2.0 as "bird", and with FRR 8.4 as "zebra", "bfdd" and "bgpd".
// The BIRD is that of Sallyport's image.
func BGP(ctx context.Context) (string, error) {
	root, err := Release{Suite: "bookworm", Architecture: runtime.GOARCH}.Cached(ctx, "bgp/bookworm", func(apt Apt) error {
		_, err := apt("apt-get", "download", "bird2", "frr", "libc6", "libc-ares2", "libcap2", "libcrypt1", "libjson-c5", "libyang2", "libpcre2-8-0",
			"libssh-gcrypt-4", "libgcrypt20", "libgpg-error0", "zlib1g", "libgssapi-krb5-2", "libkrb5-3", "libk5crypto3", "libkrb5support0", "libcom-err2", "libkeyutils1")
		return err
	}, unpackBGP)
	if err != nil {
		return "", fmt.Errorf("get BIRD and FRR: %w", err)
	}
	return root + "/scripts", nil
}

// BIRD1 returns the path of BIRD 1.6 for IPv4, from which Calico's own BIRD is forked.
func BIRD1(ctx context.Context) (string, error) {
	root, err := Release{Suite: "bookworm", Architecture: runtime.GOARCH}.Cached(ctx, "bird1/bookworm", func(apt Apt) error {
		_, err := apt("apt-get", "download", "bird")
		return err
	}, `dpkg-deb -x ./*.deb tree`)
	if err != nil {
		return "", fmt.Errorf("get BIRD 1.6: %w", err)
	}
	return root + "/usr/sbin/bird", nil
}
