package dist

import (
	"testing"

	"github.com/sallyport/sallyport/e2e/debian"
	"github.com/sallyport/sallyport/e2e/lab"
)

// engine is a version of Docker. Its script installs it from /mnt/docker, and atLeast is its lowest version.
type engine struct{ atLeast, script string }

var (
	docker20 = engine{"20.10", "true"} // the machine's own
	docker28 = engine{"28.2", "cd /mnt/docker; cp --parents usr/bin/docker usr/sbin/dockerd usr/sbin/docker-proxy /; cp -r usr/libexec /usr/"}
)

// boot starts node j with this Docker.
func (e engine) boot(t *testing.T, l *lab.Lab, j int, options ...string) machine {
	t.Helper()
	files, err := debian.Docker(t.Context())
	must(t, err)
	m := boot(t, l, j, append(options, "--bind-ro", files+":/mnt/docker", "--tmpfs", "/var/lib/docker", "--system-call-filter", "@keyring")...)
	// The lab has no DNS server, and each process of dockerd would wait 10 seconds for one.
	m.run(e.script + "; : > /etc/resolv.conf; systemctl start docker")
	version := m.run("docker version --format '{{.Server.Version}}'")
	t.Log("Docker", version)
	m.run("dpkg --compare-versions " + version + " ge " + e.atLeast)
	return m
}
