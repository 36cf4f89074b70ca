package dist

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/released"
)

// packReleased builds a released version's packages, with an empty program, into dir/VERSION/package.deb and .rpm.
func packReleased(t *testing.T, dir, version string) {
	t.Helper()
	dir = filepath.Join(dir, version)
	run(t, "bash", "-ec", `mkdir -p "$0"/dist/work/completions; touch "$0"/dist/work/completions/sallyport.{bash,fish,zsh}
		cd ../..; git archive "$(cat "e2e/released/$1/commit")" packaging LICENSE | tar -xC "$0"`, dir, version)
	var config map[string]any
	must(t, yaml.Unmarshal(read(t, dir, "packaging/goreleaser.yaml"), &config))
	config["builds"] = []any{map[string]any{"id": "sallyport", "goos": []string{"linux"}, "goarch": []string{runtime.GOARCH}}}
	for _, part := range []string{"archives", "sboms", "krews"} {
		delete(config, part)
	}
	text, err := yaml.Marshal(config)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "goreleaser.yaml"), text, 0o644))
	run(t, "bash", "-ec", `PATH=$(../../packaging/tools.sh goreleaser); cd "$0"
		go mod init empty; echo 'package main; func main() {}' > main.go
		VERSION=$1 COMMIT_DATE=2026-01-01T00:00:00Z goreleaser release --snapshot
		for format in deb rpm; do mv dist/work/goreleaser/*.$format package.$format; done`, dir, version)
}

// The commands have no terminal, so a question of dpkg is an error.
func TestPackagesKeepTheSettings(t *testing.T) {
	current.dir(t)
	dir := t.TempDir()
	version := released.Last(t)
	packReleased(t, dir, version)
	booted := boot(t, lab.Test(t, lab.Options{Prefix: lab.TestPrefix(t, "spd"), Nodes: 1, PodsPerNode: -1}), 1, "--bind-ro", dir+":/mnt/old")
	const (
		edit     = "echo SALLYPORT_VIP=192.0.2.10 >> /etc/sallyport/env; chmod 600 /etc/sallyport/env"
		settings = "stat --format %a /etc/sallyport/env; cat /etc/sallyport/env"
	)
	keeps := func(name string, tool packageTool, first string, steps ...string) {
		t.Run(tool.format+" "+name, func(t *testing.T) {
			m := machine{t, booted.init}
			defer m.run(tool.remove + "; rm -f /etc/sallyport/env.rpmnew; test ! -e /etc/sallyport/env; test ! -e /usr/share/sallyport")
			m.run(first)
			want := m.run(settings)
			wantText(t, "the file", want, "\nSALLYPORT_SOURCE=")
			for _, step := range steps {
				m.run(step)
				if got := m.run(settings); got != want {
					t.Fatalf("after %s the settings are\n%s\nwant\n%s", step, got, want)
				}
			}
		})
	}
	for _, c := range []struct {
		tool              packageTool
		downgrade, remove string
	}{
		{dpkg, "dpkg --force-confold --install", "dpkg --remove sallyport"},
		{rpm, rpm.install + " --oldpackage", "rpm --erase sallyport; mv /etc/sallyport/env.rpmsave /etc/sallyport/env"},
	} {
		upgrade := c.tool.installs(current)
		old := fmt.Sprintf(" /mnt/old/%s/package.%s", version, c.tool.format)
		keeps("unedited of "+version, c.tool, c.tool.install+old, upgrade, c.downgrade+old, upgrade)
		keeps("edited of "+version, c.tool, c.tool.install+old+"; "+edit, upgrade, c.downgrade+old, upgrade, c.remove, upgrade)
		keeps("new", c.tool, c.tool.installs(previous)+"; "+edit, upgrade, c.remove, upgrade)
		keeps("new, then older", c.tool, upgrade+"; "+edit, c.downgrade+old)
		keeps("manual", c.tool, "install -D /mnt/old/"+version+"/packaging/linux/env /etc/sallyport/env; "+edit, upgrade)
	}
}
