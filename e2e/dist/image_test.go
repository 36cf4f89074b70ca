package dist

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
)

// descriptor has the fields of OCI's index, manifest and descriptor that the test reads.
type descriptor struct {
	Digest            string
	Platform          struct{ Architecture string }
	Manifests, Layers []descriptor
}

func (d descriptor) blob(layout string) string {
	return filepath.Join(layout, "blobs", strings.Replace(d.Digest, ":", "/", 1))
}

func readDescriptor(t *testing.T, file string) (d descriptor) {
	t.Helper()
	must(t, json.Unmarshal(read(t, file), &d))
	return d
}

func TestTheImageRunsOnEachArchitecture(t *testing.T) {
	layout := current.unpack(t, "sallyport_VERSION_image.tar")
	index := readDescriptor(t, readDescriptor(t, layout+"/index.json").Manifests[0].blob(layout))
	if len(index.Manifests) != len(architectures) {
		t.Fatalf("the image has %+v", index.Manifests)
	}
	for i, arch := range architectures {
		if got := index.Manifests[i].Platform.Architecture; got != arch {
			t.Fatalf("image %d is for %s, want %s", i, got, arch)
		}
		root := t.TempDir()
		for _, layer := range readDescriptor(t, index.Manifests[i].blob(layout)).Layers {
			run(t, "tar", "-xf", layer.blob(layout), "-C", root)
		}
		wantText(t, "version", emulated(t, arch, root, root+"/usr/local/bin/sallyport", "version"), "sallyport "+current.version+" ", "linux/"+arch)
		wantText(t, "iptables", emulated(t, arch, root, root+"/usr/sbin/ip6tables-legacy", "--version"), "(legacy)")
		wantText(t, "BIRD", emulated(t, arch, root, root+"/usr/sbin/bird", "--version"), "BIRD version 2.")
		wantText(t, "the CA bundle", string(read(t, root, "etc/ssl/certs/ca-certificates.crt")), "BEGIN CERTIFICATE")
		wantText(t, "the SBOM", string(read(t, current.file(t, "sallyport_VERSION_image_"+arch+".spdx.json"))), "pkg:deb/debian/iptables", "github.com/hashicorp/memberlist")
		if _, err := os.Lstat(root + "/bin/sh"); err == nil {
			t.Errorf("the image for %s has a shell", arch)
		}
		if arch == runtime.GOARCH { // these load extensions, and need the kernel
			const script = `chroot "$0" /usr/sbin/ipset create sally hash:net
				for v in nft legacy; do
					chroot "$0" /usr/sbin/iptables-$v -A FORWARD -p udp -m mark --mark 1 -m comment --comment sally -j ACCEPT
					chroot "$0" /usr/sbin/iptables-$v -S
				done`
			if rules := run(t, "unshare", "--net", "sh", "-ec", script, root); strings.Count(rules, "-p udp -m mark --mark 0x1 -m comment --comment sally") != 2 {
				t.Errorf("iptables of the image lists:\n%s", rules)
			}
		}
	}
}

// A release replaces the Dockerfile's first stage, which this test runs. Its Go image is the local Debian image, with
// this machine's Go and caches mounted.
func TestTheDockerfileCompilesTheProgramsOfTheRelease(t *testing.T) {
	built := t.TempDir()
	must(t, cluster.Builder(t.Context(), t.Output(), `
		repository=$1
		(cd "$repository" && go mod download)
		debian_image
		container=$(buildah from --pull-never "$debian")
		buildah config --env PATH=/go/root/bin:/usr/bin --env GOPROXY=off --env GOCACHE=/go/cache --env GOMODCACHE=/go/modules "$container"
		buildah commit --quiet --rm "$container" localhost/sallyport-golang > /dev/null
		build_image "$native" --quiet --tag localhost/sallyport-whole --build-arg GO_IMAGE=localhost/sallyport-golang --build-arg VERSION="$2" \
			--volume "$(go env GOROOT):/go/root:ro" --volume "$(go env GOCACHE):/go/cache" --volume "$(go env GOMODCACHE):/go/modules" > /dev/null
		container=$(buildah from --pull-never localhost/sallyport-whole)
		cp "$(buildah mount "$container")"/usr/local/bin/* "$3"
		buildah rm "$container" > /dev/null
		buildah rmi localhost/sallyport-whole localhost/sallyport-golang > /dev/null`, current.dir(t), current.version, built))
	released := current.unpack(t, nativeArchive)
	for _, program := range []string{"sallyport", "sallyport-cni", "sallyport-cloud"} {
		if !bytes.Equal(read(t, built, program), read(t, released, program)) {
			t.Errorf("the Dockerfile and the release have different builds of %s", program)
		}
	}
}
