// Package deps tests install.sh with the real apt and dpkg, on packages and a root directory of its own.
package deps

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// postinst enables and starts a service as debhelper's scripts do. The host's invoke-rc.d and deb-systemd-invoke must
// not run, so the script only records that it would have called them.
const postinst = `#!/bin/sh
set -e
name=$DPKG_MAINTSCRIPT_PACKAGE
mkdir -p "$DPKG_ROOT/etc/systemd/system/multi-user.target.wants" "$DPKG_ROOT/etc/rc2.d"
link=$DPKG_ROOT/etc/systemd/system/multi-user.target.wants/$name.service
[ -L "$link" ] || ln -s "/lib/systemd/system/$name.service" "$link"
ln -sf "../init.d/$name" "$DPKG_ROOT/etc/rc2.d/S01$name"
for starter in invoke-rc.d deb-systemd-invoke; do
	[ "$(command -v $starter)" -ef /bin/true ] || touch "$DPKG_ROOT/started-$name"
done
[ "$name" != broken ]
`

const aptConfig = `Dir "%[1]s";
Dir::State::Status "%[1]s/var/lib/dpkg/status";
DPkg::Options { "--root=%[1]s"; "--force-script-chrootless"; "--log=/dev/null"; };
APT::Sandbox::User "root";
`

// machine is a root directory with a package repository. Each package has a service, and the command "NAME-command".
type machine struct {
	t    *testing.T
	root string
}

// newMachine takes the further control fields of each package.
func newMachine(t *testing.T, packages map[string]string) machine {
	if _, err := exec.LookPath("apt-get"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs apt and root")
	}
	m := machine{t: t, root: t.TempDir()}
	var index strings.Builder
	for name, fields := range packages {
		control := fmt.Sprintf("Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n%s", name, fields)
		m.write("src/"+name+"/DEBIAN/control", control)
		m.write("src/"+name+"/DEBIAN/postinst", postinst)
		m.write("src/"+name+"/DEBIAN/conffiles", "/etc/"+name+".conf\n")
		for _, file := range []string{"usr/bin/%s-command", "usr/lib/systemd/system/%s.service", "etc/init.d/%s", "etc/%s.conf"} {
			m.write("src/"+name+"/"+fmt.Sprintf(file, name), "")
		}
		deb := filepath.Join(m.root, name+".deb")
		m.must("dpkg-deb", "-Znone", "--build", filepath.Join(m.root, "src", name), deb)
		fmt.Fprintf(&index, "%sFilename: %s.deb\nSize: %sSHA256: %.64s\n\n", control, name, m.must("stat", "-c%s", deb), m.must("sha256sum", deb))
	}
	m.write("Packages", index.String())
	m.write("apt.conf", fmt.Sprintf(aptConfig, m.root))
	m.write("etc/apt/sources.list", "deb [trusted=yes] file:"+m.root+" ./\n")
	for _, file := range []string{"var/lib/dpkg/status", "var/log/apt/.keep", "var/cache/apt/archives/partial/.keep", "var/lib/apt/lists/partial/.keep"} {
		m.write(file, "")
	}
	return m
}

func (m machine) write(name, content string) {
	m.t.Helper()
	path := filepath.Join(m.root, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		m.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
		m.t.Fatal(err)
	}
}

func (m machine) run(program string, args ...string) (string, error) {
	c := exec.Command(program, args...)
	c.Env = append(os.Environ(), "LC_ALL=C", "DPKG_ROOT="+m.root, "APT_CONFIG="+m.root+"/apt.conf", "PATH="+m.root+"/usr/bin:"+os.Getenv("PATH"))
	out, err := c.CombinedOutput()
	return string(out), err
}

func (m machine) must(program string, args ...string) string {
	m.t.Helper()
	out, err := m.run(program, args...)
	if err != nil {
		m.t.Fatalf("%s %v: %v\n%s", program, args, err, out)
	}
	return out
}

// userInstalls installs a package as its user would, so its service is started and enabled.
func (m machine) userInstalls(name string) {
	m.t.Helper()
	m.must("apt-get", "update")
	m.must("apt-get", "install", "--yes", name)
}

// want compares the base names of the files that match a pattern.
func (m machine) want(pattern, want string) {
	m.t.Helper()
	files, _ := filepath.Glob(filepath.Join(m.root, pattern))
	for i, file := range files {
		files[i] = filepath.Base(file)
	}
	if got := strings.Join(files, " "); got != want {
		m.t.Errorf("%s: %q, want %q", pattern, got, want)
	}
}

func TestOnlyMissingPackagesAreInstalledAndNamed(t *testing.T) {
	m := newMachine(t, map[string]string{"tool": "Depends: library\nRecommends: extra\n", "library": "", "extra": "", "shell": ""})
	needs := []string{"tool-command:tool", "sh:shell", "/bin/sh:shell", "shell-command,sh:shell"}
	out := m.must("./install.sh", needs...)
	m.want("usr/bin/*", "library-command tool-command")
	if !strings.Contains(out, "installing tool\n  new packages: library tool\n") {
		t.Errorf("the output does not name the packages:\n%s", out)
	}
	if out := m.must("./install.sh", needs...); out != "" {
		t.Errorf("nothing is missing, and the output is:\n%s", out)
	}
}

func TestNoServiceIsStartedOrLeftEnabled(t *testing.T) {
	m := newMachine(t, map[string]string{"tool": "Depends: daemon, own\n", "daemon": "", "own": "", "broken": ""})
	m.userInstalls("own")
	m.must("./install.sh", "tool-command:tool")
	if out, err := m.run("./install.sh", "broken-command:broken"); err == nil {
		t.Errorf("a package's script failed, and install.sh succeeded:\n%s", out)
	}
	m.want("usr/bin/*", "broken-command daemon-command own-command tool-command")
	m.want("started-*", "started-own")
	m.want("etc/systemd/system/*.wants/*", "own.service")
	m.want("etc/rc2.d/S*", "S01own")
}

// Prometheus is often installed by hand, with a service and a configuration file of the same names as the package's.
func TestTheUsersOwnServiceAndConfigurationAreKept(t *testing.T) {
	m := newMachine(t, map[string]string{"tool": ""})
	m.write("etc/tool.conf", "the user's")
	m.write("etc/systemd/system/tool.service", "")
	m.write("etc/systemd/system/multi-user.target.wants/.keep", "")
	m.must("ln", "-s", "/etc/systemd/system/tool.service", m.root+"/etc/systemd/system/multi-user.target.wants")
	m.must("./install.sh", "tool-command:tool")
	m.want("etc/systemd/system/*.wants/*.service", "tool.service")
	if got := m.must("cat", m.root+"/etc/tool.conf"); got != "the user's" {
		t.Errorf("the configuration file has become %q", got)
	}
}

// Docker's containerd.io conflicts with Debian's containerd and runc in this way.
func TestNoPackageIsRemoved(t *testing.T) {
	m := newMachine(t, map[string]string{"vendors": "Conflicts: debians\n", "debians": "", "tool": ""})
	m.userInstalls("vendors")
	out, err := m.run("./install.sh", "debians-command:debians", "tool-command:tool")
	if err == nil || !strings.Contains(out, "REMOVED:\n  vendors") {
		t.Errorf("install.sh must fail and name the conflicting package: %v\n%s", err, out)
	}
	m.want("usr/bin/*", "vendors-command")

	m.must("./install.sh", "vendors-command:debians", "tool-command:tool")
	m.want("usr/bin/*", "tool-command vendors-command")
}
