package dist

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// machine is a node of a lab with a Debian of its own, which systemd-nspawn has booted.
type machine struct {
	t    *testing.T
	init string // the pid of its systemd
}

// rootScript writes to $2 the path of a new root file system with the name $1.
const rootScript = `
	debian_image
	if ! buildah inspect --type image localhost/sallyport-container-host > /dev/null 2>&1; then
		container=$(buildah from --pull-never "$debian")
		buildah run --isolation chroot --env DEBIAN_FRONTEND=noninteractive "$container" \
			sh -c 'apt-get update -qq && apt-get install -y -qq --no-install-recommends systemd dbus iproute2 iptables rpm docker.io buildah &&
				systemctl disable docker.service docker.socket containerd.service' > /dev/null
		buildah commit --quiet --rm "$container" localhost/sallyport-container-host > /dev/null
	fi
	buildah rm "$1" > /dev/null 2>&1 || true # of an interrupted run
	buildah mount "$(buildah from --pull-never --name "$1" localhost/sallyport-container-host)" > "$2"`

// bootScript runs systemd-nspawn in the cgroup $0, which the lab removes: without a systemd outside, nspawn uses its own.
const bootScript = `
	for root in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
		if [ -e "$root/cgroup.procs" ]; then mkdir -p "$root/$0"; echo $$ > "$root/$0/cgroup.procs"; fi
	done
	export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network # Docker 28 sets sysctls of its containers
	SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --quiet --boot --register=no --keep-unit --link-journal=no --resolv-conf=off \
		--console=pipe --capability=CAP_NET_ADMIN,CAP_BPF --system-call-filter=bpf "$@"`

// boot starts node j's systemd. The releases are in /mnt/releases, and the lab's manifests in /mnt/manifests. The options
// are for systemd-nspawn.
func boot(t *testing.T, l *lab.Lab, j int, options ...string) machine {
	t.Helper()
	name, path := l.FullName(lab.NodeName(j)), filepath.Join(t.TempDir(), "root")
	must(t, cluster.Builder(t.Context(), t.Output(), rootScript, name, path))
	nspawn := exec.Command("sh", "-ec", bootScript, filepath.Join(l.Options.Prefix, lab.NodeName(j)),
		"--directory", strings.TrimSpace(string(read(t, path))), "--machine", name, "--network-namespace-path", "/run/netns/"+name,
		"--bind-ro", filepath.Dir(current.dir(t))+":/mnt/releases", "--bind-ro", l.Manifests.Dir+":/mnt/manifests")
	nspawn.Args = append(nspawn.Args, options...)
	nspawn.Stdout, nspawn.Stderr = t.Output(), t.Output()
	must(t, nspawn.Start())
	m := machine{t: t}
	t.Cleanup(func() {
		if t.Failed() {
			journal, _ := m.try("journalctl --no-pager --lines 40 --unit 'sallyport-*' --unit docker")
			t.Logf("the journal of %s:\n%s", name, journal)
		}
		_ = nspawn.Process.Signal(syscall.SIGTERM) // which shuts the machine down
		_ = nspawn.Wait()
		must(t, cluster.Builder(context.Background(), t.Output(), `buildah rm "$1" > /dev/null`, name))
	})
	await.Until(t, func() error {
		children, err := os.ReadFile(fmt.Sprintf("/proc/%[1]d/task/%[1]d/children", nspawn.Process.Pid))
		m.init = strings.TrimSpace(string(children))
		// Until it has become systemd, the child may still have this machine's root directory.
		if comm, _ := os.ReadFile("/proc/" + m.init + "/comm"); err != nil || string(comm) != "systemd\n" {
			return fmt.Errorf("%s has no systemd yet", name)
		}
		_, err = m.try("systemctl is-active multi-user.target")
		return err
	})
	return m
}

func (m machine) try(script string) (string, error) {
	cmd := exec.Command("nsenter", "--target", m.init, "--all", "sh", "-ec", script)
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// run runs a script as the machine's root user.
func (m machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	must(m.t, err)
	return out
}
