package cluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// SallyportImage builds the Dockerfile with buildah, and writes the image into the folder. The image has the sallyport
// that is given and the sallyport-cni beside it. It builds those that are missing.
func SallyportImage(ctx context.Context, dir, binary string, progress io.Writer) (string, error) {
	programs, image := filepath.Join(dir, "programs"), filepath.Join(dir, "sallyport.tar")
	if err := os.Mkdir(programs, 0o755); err != nil {
		return "", fmt.Errorf("make the image under test: %w", err)
	}
	given := map[string]string{"sallyport": binary, "sallyport-cni": binary + "-cni"}
	for _, name := range []string{"sallyport", "sallyport-cni", "sallyport-cloud"} {
		program, err := os.ReadFile(given[name])
		if err == nil {
			err = os.WriteFile(filepath.Join(programs, name), program, 0o755)
		} else if name != "sallyport" || binary == "" {
			err = goBuild(ctx, modulePath+"/cmd/"+name, programs)
		}
		if err != nil {
			return "", fmt.Errorf("make the image under test: %w", err)
		}
	}
	// The cache keeps Debian's packages. It keeps no layer with the programs, because rmi deletes the unused ones.
	// Runs side by side get the same image ID, so the lock keeps one from deleting what the other pushes.
	return image, Builder(ctx, progress, `
		mkdir -p "$cache"; exec 8> "$cache/programs.lock"; flock 8
		build_image "$native" --quiet --layers --target tools --tag localhost/sallyport-tools > /dev/null
		build_image "$native" --quiet --layers --build-context programs="$1" --iidfile "$1.id" > /dev/null
		buildah push --quiet "$(cat "$1.id")" "docker-archive:$2:$3"
		buildah rmi "$(cat "$1.id")" > /dev/null`, programs, image, Repository+":"+Tag)
}

// ShellImage writes the image Shell into the folder.
func ShellImage(ctx context.Context, dir string, progress io.Writer) (string, error) {
	image := filepath.Join(dir, "shell.tar")
	return image, Builder(ctx, progress, `debian_image; buildah push --quiet "$debian" "docker-archive:$1:$2"`, image, Shell)
}

// Builder runs a bash script that can call the functions of packaging/image/builder.sh.
func Builder(ctx context.Context, progress io.Writer, script string, args ...string) error {
	functions, err := sourceDir("..", "..", "packaging", "image", "builder.sh")
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-euc", `. "$0"; ` + script, functions}, args...)...)
	cmd.Stdout, cmd.Stderr = progress, progress
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("build an image with buildah: %w", err)
	}
	return nil
}
