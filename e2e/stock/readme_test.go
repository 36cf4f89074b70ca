package stock

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/guide"
	"github.com/sallyport/sallyport/e2e/lab"
)

var (
	imageVariable = regexp.MustCompile(`(?m)^IMAGE=(\S+)`)
	buildAndPush  = regexp.MustCompile(`(?m)^(?:make build && )?docker build .* docker push \$IMAGE(:\S+)\n`)
)

// readme returns the README's commands for an installation, and the image that they build and push. The commands lack that
// one line, because the test has no registry.
func (w *world) readme(checkout string) (commands, image string) {
	w.t.Helper()
	page, err := os.ReadFile(filepath.Join(checkout, "README.md"))
	w.must(err)
	blocks, err := guide.Blocks(string(page))
	w.must(err)
	i := slices.IndexFunc(blocks, func(b guide.Block) bool { return strings.Contains(b.Commands, "\nhelm ") })
	if i < 0 {
		w.t.Fatal("the README has no helm command")
	}
	commands = blocks[i].Commands
	name := imageVariable.FindStringSubmatch(commands)
	tag := buildAndPush.FindStringSubmatch(commands)
	if name == nil || tag == nil {
		w.t.Fatalf("the README does not set IMAGE, or does not build and push it:\n%s", commands)
	}
	return w.localize(buildAndPush.ReplaceAllString(commands, "")), name[1] + tag[1]
}

// publish stands in for a push to a registry.
func (w *world) publish(archive, image string) {
	w.t.Helper()
	w.must(onEach(Nodes, func(j int) error { return w.Import(w.ctx, j, archive, cluster.Repository+":"+cluster.Tag, image) }))
}

// localize replaces the addresses in a text, as a reader with an IPv6 cluster does.
func (w *world) localize(text string) string {
	if !w.Options.IPv6 {
		return text
	}
	cidr, err := lab.PartnerAddr.Prefix(24)
	w.must(err)
	return strings.NewReplacer(readmeVIP.String(), w.Options.VIP.String(), cidr.String(), lab.TwinRange(cidr).String(),
		// An address from DHCPv6 is a /128, so no subnet shows the VIPs' interface. docs/reference/compatibility.md says to name it.
		lastVIP.String(), lab.Twin(lastVIP).String()+"@eth0").Replace(text)
}

// copyCheckout copies the checkout's chart and examples.
func (w *world) copyCheckout(dir, checkout string) {
	w.t.Helper()
	w.must(guide.Checkout(dir, checkout, w.binary))
	example := filepath.Join(dir, "examples", "basic.yaml")
	text, err := os.ReadFile(example)
	w.must(err)
	w.must(os.WriteFile(example, []byte(w.localize(string(text))), 0o644))
}

// typeIn runs commands in a copy of the checkout.
func (w *world) typeIn(checkout, commands string) error {
	w.t.Helper()
	dir := w.t.TempDir()
	w.copyCheckout(dir, checkout)
	page := filepath.Join(dir, "README.md")
	w.must(os.WriteFile(page, []byte("```sh\n"+commands+"```\n"), 0o644))
	reader := guide.Reader{
		Dir: dir, Patience: cluster.WaitLimit, Tell: func(string, ...any) {}, // an error has the commands and their output
		Command: func(_, name string, args ...string) (*exec.Cmd, error) { return w.Admin(name, args...) },
	}
	return reader.Read(w.ctx, page)
}
