// Package packaging_test has the cheap tests of the release scripts. e2e/dist tests what they build.
package packaging_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

func read(t *testing.T, file string) []byte {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestTheVersionComesFromTheTag(t *testing.T) {
	dir := t.TempDir()
	for _, step := range []struct{ script, want string }{
		{`mkdir -p packaging e2e/released/0.2.0 e2e/released/0.10.0 e2e/released/build; printf %s "$0" > packaging/version.sh`, `devel`},
		{`git init -q; git add .; git commit -qm one`, `0\.10\.1-dev\.1\.g[0-9a-f]{7}`},
		{`git tag v0.11.0-rc.1; git tag vnext`, `0\.11\.0-rc\.1`},
		{`git tag v0.11.0`, `0\.11\.0`},
		{`echo >> packaging/version.sh`, `0\.11\.1-dev\.1\.g[0-9a-f]{7}\.dirty`},
		{`git commit -qam two`, `0\.11\.1-dev\.2\.g[0-9a-f]{7}`},
	} {
		cmd := exec.Command("sh", "-ec", step.script+"; sh packaging/version.sh", string(read(t, "version.sh")))
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_AUTHOR_NAME=t", "GIT_COMMITTER_NAME=t", "EMAIL=t@sallyport.test", "GIT_CONFIG_COUNT=1",
			"GIT_CONFIG_KEY_0=init.defaultBranch", "GIT_CONFIG_VALUE_0=main"}
		if out, err := cmd.CombinedOutput(); err != nil || !regexp.MustCompile("^"+step.want+"\n$").Match(out) {
			t.Fatalf("after %s the version is %q, want %s: %v", step.script, out, step.want, err)
		}
	}
}

// The templates change after a release, and then pass flags that the release's image rejects. So the chart in the checkout
// must name no image that a release could have. TestTheReleaseInstalls covers the packaged chart.
func TestTheChartsDefaultImageIsNeverOlderThanTheChart(t *testing.T) {
	var chart struct{ Version, AppVersion string }
	var values struct{ Image struct{ Tag, Digest string } }
	for file, into := range map[string]any{"Chart.yaml": &chart, "values.yaml": &values} {
		if err := yaml.Unmarshal(read(t, filepath.Join("../charts/sallyport", file)), into); err != nil {
			t.Fatal(err)
		}
	}
	if chart.Version != "0.0.0-dev" || chart.AppVersion != chart.Version || values.Image.Tag+values.Image.Digest != "" {
		t.Errorf("the chart has %+v and the image %+v: keep both versions at 0.0.0-dev and the tag empty, because make dist sets them", chart, values.Image)
	}
}

func TestThePackagesSettingsAreFlags(t *testing.T) {
	commands := string(read(t, "../docs/reference/commands.md"))
	variables := regexp.MustCompile(`SALLYPORT_([A-Z_]+)`).FindAllSubmatch(read(t, "linux/env"), -1)
	if len(variables) < 5 {
		t.Fatalf("linux/env has only %q", variables)
	}
	for _, v := range variables {
		if flag := "--" + strings.ReplaceAll(strings.ToLower(string(v[1])), "_", "-"); !strings.Contains(commands, "| `"+flag+"` |") {
			t.Errorf("linux/env has %s, but no command has %s", v[0], flag)
		}
	}
}
