package dist

import (
	"regexp"
	"runtime"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// standInsScript writes into $1 what a build without a network needs:
//
//   - checkout is the clone $2 with tiny programs. TestTheDockerfileCompilesTheProgramsOfTheRelease compiles the real ones.
//   - DEBIAN.tar is a Debian whose only package source is a directory with the packages that the Dockerfile downloads.
//   - GO.tar has this machine's Go, and a warm build cache.
const standInsScript = `
	cd "$1"
	mkdir checkout; git -C "$2" archive HEAD | tar -xC checkout
	printf 'module tiny\ngo 1.26\n' > checkout/go.mod
	for dir in checkout/cmd/*/; do
		rm -r "$dir"; mkdir "$dir"
		echo 'package main; import "runtime"; var release string; func main() { println(release, runtime.GOARCH) }' > "$dir/main.go"
	done

	debian_image
	container=$(buildah from --pull-never "$debian")
	trap 'buildah rm "$container" > /dev/null' EXIT
	root=$(buildah mount "$container")
	cp checkout/packaging/image/unpack.sh "$root"
	buildah run --isolation chroot "$container" sh -ec "$(grep -o '/unpack.sh /rootfs .*' checkout/Dockerfile)"'
		rm -r /rootfs /unpack.sh /var/lib/apt/lists/*; mv /debs /mirror; cd /mirror
		for deb in *.deb; do
			sum=$(sha256sum < "$deb" | cut -c -64); mv "$deb" $sum.deb
			dpkg-deb --field $sum.deb; printf "Filename: ./$sum.deb\nSize: $(wc -c < $sum.deb)\nSHA256: $sum\n\n"
		done > Packages
		echo "deb [trusted=yes] copy:/mirror ./" > /etc/apt/sources.list' > /dev/null
	tar -cf DEBIAN.tar -C "$root" .

	mkdir "$root/usr/local/go"
	tar -chC "$(go env GOROOT)" --exclude=src/cmd --exclude=testdata --exclude='*_test.go' VERSION go.env bin/go pkg src | tar -xC "$root/usr/local/go"
	ln -s ../go/bin/go "$root/usr/local/bin/"
	GOCACHE=$root/root/.cache/go-build CGO_ENABLED=0 go build -trimpath runtime
	tar -cf GO.tar -C "$root" .`

// importScript gives the stand-ins the names of the Dockerfile's base images.
const importScript = `
	for base in GO DEBIAN; do
		name=$(sed -n "s/^ARG ${base}_IMAGE=//p" Dockerfile)
		docker import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' ../$base.tar $name
	done`

// withBuildah takes the base images from Docker, and makes the next docker build run buildah, which hands its image back.
const withBuildah = `
	for name in $(sed -n 's/^ARG .*_IMAGE=//p' Dockerfile); do buildah pull docker-daemon:$name; done
	docker() { BUILDAH_ISOLATION=chroot buildah "$@"; buildah push $IMAGE:dev docker-daemon:$IMAGE:dev; }`

func TestEachBuilderRunsTheReadmesBuild(t *testing.T) {
	command := regexp.MustCompile(`(docker build .*) && docker push (\S+)`).FindStringSubmatch(string(read(t, current.dir(t), "README.md")))
	if command == nil {
		t.Fatal("the README does not build and push an image")
	}
	dir := t.TempDir()
	must(t, cluster.Builder(t.Context(), t.Output(), standInsScript, dir, current.dir(t)))
	for _, builder := range []struct {
		name            string
		engine          engine
		prepare, prints string
	}{
		{"classic", docker20, "", "Step 1/"},
		{"BuildKit", docker28, "", "[internal] load build definition"},
		{"buildah", docker20, withBuildah, "STEP 1/"},
	} {
		t.Run(builder.name, func(t *testing.T) {
			l := lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spd"), Nodes: 1, PodsPerNode: -1})
			m := builder.engine.boot(t, l, 1, "--bind-ro", dir+":/mnt/build", "--tmpfs", "/var/lib/containers")
			const start = "cd /mnt/build/checkout; export HOME=/root; IMAGE=registry.example.com/sallyport; "
			wantText(t, "the build's output", m.run(start+importScript+builder.prepare+"\n"+command[1]), builder.prints)
			wantText(t, "the program's output", m.run(start+"docker run --rm "+command[2]), "devel "+runtime.GOARCH)
			wantText(t, "BIRD's output", m.run(start+"docker run --rm --entrypoint bird "+command[2]+" --version"), "BIRD version 2.")
		})
	}
}
