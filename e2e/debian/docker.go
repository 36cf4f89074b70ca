package debian

import (
	"context"
	"fmt"
	"runtime"
)

// Docker returns a directory with the files of Debian 14's Docker, which is version 28 or later, and of its buildx plugin.
func Docker(ctx context.Context) (string, error) {
	root, err := Release{Suite: "forky", Architecture: runtime.GOARCH}.Cached(ctx, "docker/forky", func(apt Apt) error {
		_, err := apt("apt-get", "download", "docker.io", "docker-cli", "docker-buildx")
		return err
	}, `set -e; for package in ./*.deb; do dpkg-deb -x "$package" tree; done`)
	if err != nil {
		return "", fmt.Errorf("get Docker: %w", err)
	}
	return root, nil
}
