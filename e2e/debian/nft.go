package debian

import (
	"context"
	"fmt"
	"runtime"
)

// nftSuites has the Debian release of each version of nft.
var nftSuites = map[string]string{"1.0.6": "bookworm", "1.1.3": "trixie"}

// unpackNFT adds the script "nft", which runs the program with its release's C library.
const unpackNFT = `set -e
for package in ./*.deb; do dpkg-deb -x "$package" tree; done
cat > tree/nft <<'END'
#!/bin/sh
root=$(dirname "$0")
exec $(find "$root" -type f -name 'ld-linux*') --library-path "$(echo "$root"/lib/*-linux-* "$root"/usr/lib/*-linux-* | tr ' ' :)" "$root/usr/sbin/nft" "$@"
END
chmod +x tree/nft`

// NFT returns the path of nft 1.0.6 or 1.1.3.
func NFT(ctx context.Context, version string) (string, error) {
	release := Release{Suite: nftSuites[version], Architecture: runtime.GOARCH}
	root, err := release.Cached(ctx, "nft/"+version, func(apt Apt) error {
		_, err := apt("apt-get", "download", "nftables", "libnftables1", "libnftnl11", "libmnl0", "libgmp10", "libjansson4", "libxtables12",
			"libedit2", "libtinfo6", "libbsd0", "libmd0", "libc6")
		return err
	}, unpackNFT)
	if err != nil {
		return "", fmt.Errorf("get nft %s: %w", version, err)
	}
	return root + "/nft", nil
}
