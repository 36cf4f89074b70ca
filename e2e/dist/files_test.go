package dist

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"debug/elf"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

var architectures = []string{"amd64", "arm64"}

const nativeArchive = "sallyport_VERSION_linux_" + runtime.GOARCH + ".tar.gz"

// emulated runs a program of an architecture under qemu-user, with the libraries below root.
func emulated(t *testing.T, arch, root string, line ...string) string {
	t.Helper()
	return run(t, map[string]string{"amd64": "qemu-x86_64", "arm64": "qemu-aarch64"}[arch], append([]string{"-L", root}, line...)...)
}

func TestTheChecksumsCoverEveryFile(t *testing.T) {
	files, err := os.ReadDir(current.file(t, ""))
	must(t, err)
	sums := string(read(t, current.file(t, "checksums.txt")))
	for _, f := range files {
		if f.Name() != "checksums.txt" {
			wantText(t, "checksums.txt", sums, fmt.Sprintf("%x  %s\n", sha256.Sum256(read(t, current.file(t, f.Name()))), f.Name()))
		}
	}
}

func TestTwoBuildsOfACommitAreEqual(t *testing.T) {
	compared := 0
	for _, pattern := range []string{"*.tar.gz", "*.zip", "*.deb", "*.rpm"} {
		files, err := filepath.Glob(again.file(t, pattern))
		must(t, err)
		for _, file := range files {
			compared++
			if !bytes.Equal(read(t, file), read(t, current.file(t, filepath.Base(file)))) {
				t.Errorf("%s differs", filepath.Base(file))
			}
		}
	}
	if compared != 12 {
		t.Errorf("%d files were compared, want 2 archives, 6 plugins and 4 packages", compared)
	}
}

func TestTheArchivesRun(t *testing.T) {
	for _, arch := range architectures {
		name := "sallyport_VERSION_linux_" + arch + ".tar.gz"
		dir := current.unpack(t, name)
		for _, program := range []string{"sallyport", "sallyport-cni", "sallyport-cloud"} {
			f, err := elf.Open(filepath.Join(dir, program))
			must(t, err)
			if f.Section(".interp") != nil {
				t.Errorf("%s for %s is not static", program, arch)
			}
			must(t, f.Close())
		}
		wantText(t, "version", emulated(t, arch, dir, dir+"/sallyport", "version"), "sallyport "+current.version+" ", "linux/"+arch)
		wantText(t, "check", emulated(t, arch, dir, dir+"/sallyport", "check", "--resolve=false", current.dir(t)+"/examples/hosts/cluster"), "no problems")
		wantText(t, "the completion", run(t, "bash", "-c", `. "$0"; complete -p sallyport`, dir+"/completions/sallyport.bash"), "__start_sallyport")
		wantText(t, "the archive", run(t, "tar", "-tf", current.file(t, name)), "LICENSE", "sallyport.zsh", "sallyport.fish", "systemd/sallyport-agent.service", "systemd/env")
		wantText(t, "the SBOM", string(read(t, current.file(t, name+".spdx.json"))), "github.com/hashicorp/memberlist", "stdlib")
		wantText(t, "the .deb", run(t, "dpkg-deb", "--field", current.file(t, "sallyport_VERSION_linux_"+arch+".deb")), "Version: "+current.version+"\n", "Architecture: "+arch)
	}
}

// The plugins for macOS and Windows cannot run here. Their build information shows what they are.
func TestTheKrewManifestLeadsToEachPlugin(t *testing.T) {
	var manifest struct {
		Spec struct {
			Version   string
			Platforms []struct {
				Bin, URI, SHA256 string
				Selector         struct{ MatchLabels struct{ OS, Arch string } }
			}
		}
	}
	must(t, yaml.Unmarshal(read(t, current.file(t, "krew.yaml")), &manifest))
	if manifest.Spec.Version != "v"+current.version || len(manifest.Spec.Platforms) != 6 {
		t.Fatalf("%+v", manifest)
	}
	for _, p := range manifest.Spec.Platforms {
		name, target := path.Base(p.URI), p.Selector.MatchLabels
		archive := read(t, current.file(t, name))
		if fmt.Sprintf("%x", sha256.Sum256(archive)) != p.SHA256 {
			t.Errorf("%s has another checksum", name)
		}
		var files fs.FS
		var err error
		if strings.HasSuffix(name, ".zip") {
			files, err = zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
			must(t, err)
		} else {
			dir := current.unpack(t, name)
			if files = os.DirFS(dir); target.OS == "linux" {
				wantText(t, name, emulated(t, target.Arch, dir, filepath.Join(dir, p.Bin), "version"), "sallyport "+current.version+" ")
			}
		}
		program, err := fs.ReadFile(files, p.Bin)
		must(t, err)
		info, err := buildinfo.Read(bytes.NewReader(program))
		must(t, err)
		wantText(t, name, info.String(), "GOOS="+target.OS, "GOARCH="+target.Arch)
	}
}

// Git redirects the module's URL to the clone, and a new module cache takes its libraries from the usual one.
// The network namespace has no route.
func TestGoInstallFromAGitURL(t *testing.T) {
	clone, dir := current.dir(t), t.TempDir()
	run(t, "unshare", "--net", "env", "GOBIN="+dir, "GOMODCACHE="+dir+"/modules", "GOFLAGS=-trimpath -modcacherw", "CGO_ENABLED=0",
		"GOPROXY=file://"+run(t, "go", "env", "GOMODCACHE")+"/cache/download", "GONOPROXY=github.com/sallyport", "GOSUMDB=off",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+clone+".insteadOf", "GIT_CONFIG_VALUE_0=https://github.com/sallyport/sallyport",
		"go", "install", "github.com/sallyport/sallyport/cmd/sallyport@v"+current.version)
	wantText(t, "version", run(t, dir+"/sallyport", "version"), "sallyport "+current.version+" ")
}

func TestTheWorkflowIsValid(t *testing.T) {
	run(t, "bash", "-ec", `cd "$0"; PATH=$(packaging/tools.sh actionlint); actionlint`, current.dir(t))
}
