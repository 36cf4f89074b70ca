package packaging_test

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// manual returns the text of each page and example, with continued lines joined.
func manual(t *testing.T) map[string]string {
	t.Helper()
	pages := manualAsWritten(t)
	for path, text := range pages {
		pages[path] = strings.ReplaceAll(text, "\\\n", " ")
	}
	return pages
}

func manualAsWritten(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{}
	for _, root := range []string{"../README.md", "../docs", "../examples", "../charts/sallyport/README.md", "../charts/sallyport/templates/NOTES.txt"} {
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err == nil && !d.IsDir() && filepath.Ext(path) != ".png" {
				pages[path] = string(read(t, path))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return pages
}

// Nobody has published Sallyport's image. Whoever registered a name that the manual makes nodes pull would run as root.
func TestNoCommandOfTheManualPullsAnUnpublishedImage(t *testing.T) {
	for _, rule := range []struct {
		commands, allowed, fix string
		atLeast                int
	}{
		{
			`helm (install|upgrade|template)\b[^\x60\n|]* (\S*/\S+|\$CHART)[^\x60\n|]*`,
			` sallyport (\$CHART|dist/sallyport-VERSION\.tgz) |image\.repository=\$IMAGE.*image\.tag=| -f values-with-image\.yaml`,
			"name the chart $CHART, or set image.repository and image.tag", 6,
		},
		{`(?m)^ *(sudo )?make dist\b.*`, ` IMAGE=registry\.example\.com/`, "give IMAGE", 1},
		{
			`(--image=|\bimage: (\{repository: )?|\bIMAGE=|image\.repository=|\brepository: )[^\s\x60]+`,
			`(=|: )["']?(IMAGE$|\$IMAGE|\$image|(\$\{IMAGE:-)?registry\.example\.com/|\{\{)`,
			"name the reader's own image", 12,
		},
	} {
		allowed := regexp.MustCompile(rule.allowed)
		commands := regexp.MustCompile(rule.commands)
		seen := 0
		for path, text := range manual(t) {
			if strings.Contains(text, "values.yaml <<EOF\nimage: {repository: $IMAGE, tag: ") {
				text = strings.ReplaceAll(text, " values.yaml", " values-with-image.yaml")
			}
			for _, command := range commands.FindAllString(text, -1) {
				seen++
				if !allowed.MatchString(command) {
					t.Errorf("%s: %s: may pull an image that is not published: %s", path, command, rule.fix)
				}
			}
		}
		if seen < rule.atLeast {
			t.Errorf("only %d commands match %s", seen, rule.commands)
		}
	}
}

// The count is that of `cat README.md $(find docs -name '*.md') | wc -w`.
func TestTheManualStaysWithinItsBudget(t *testing.T) {
	const budget = 60_000
	words := 0
	for path, text := range manualAsWritten(t) {
		if path == "../README.md" || (strings.HasPrefix(path, "../docs/") && filepath.Ext(path) == ".md") {
			words += len(strings.Fields(text))
		}
	}
	if words > budget {
		t.Errorf("README.md and docs have %d words, want at most %d: delete a repeat or a topic", words, budget)
	}
}
