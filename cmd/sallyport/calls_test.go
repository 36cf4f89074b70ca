package main

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

var (
	codeBlock = regexp.MustCompile("(?ms)^ *```.*?\n(.*?)^ *```")
	codeSpan  = regexp.MustCompile("`([^`\n]+)`")
	// programName matches sallyport where it is the program, and not the name of a namespace or a Helm release.
	programName = regexp.MustCompile(`(?:^\s*|[$|;&:] +|\$\(| -- |\b(?:kubectl|sudo|exec) |\bbin/)sallyport +`)
	shellWord   = regexp.MustCompile(`(?:"[^"]*"|'[^']*'|[^\s;])+|;`)
)

// A call is a use of the program in a page.
type call struct {
	words  []string
	inText bool // a sentence may name a command or a flag without its arguments
}

func callsIn(page string) (calls []call) {
	collect := func(code string, inText bool) {
		for _, at := range programName.FindAllStringIndex(code, -1) {
			words := shellWord.FindAllString(code[at[1]:], -1)
			if end := slices.IndexFunc(words, func(w string) bool { return strings.IndexAny(w, "#|>&;…") == 0 }); end >= 0 {
				words = words[:end]
			}
			words = slices.DeleteFunc(words, func(w string) bool { return strings.HasPrefix(w, `"${@`) }) // a function's further flags
			if len(words) > 0 && filepath.IsAbs(words[0]) {                                               // the program is being copied there
				continue
			}
			calls = append(calls, call{words, inText})
		}
	}
	for _, block := range codeBlock.FindAllStringSubmatch(page, -1) {
		for line := range strings.Lines(strings.ReplaceAll(block[1], "\\\n", " ")) {
			collect(line, false)
		}
	}
	for _, span := range codeSpan.FindAllStringSubmatch(codeBlock.ReplaceAllString(page, ""), -1) {
		collect(span[1], true)
	}
	return calls
}

// placeholder matches a value that the reader or the shell fills in.
var placeholder = regexp.MustCompile(`^([A-Z]+|\.\.\.|"?\$.*)$`)

// parse does what the program does before it runs a command.
func (c call) parse() error {
	cmd, args, err := rootCommand().Find(c.words)
	if err != nil {
		return err
	}
	cmd.InitDefaultHelpFlag() // also merges the root's flags
	cmd.InitDefaultVersionFlag()
	flags := cmd.Flags()
	err = flags.ParseAll(args, func(f *pflag.Flag, value string) error {
		if err := flags.Set(f.Name, value); err != nil && !placeholder.MatchString(value) {
			return err
		}
		return nil
	})
	if _, lacksValue := errors.AsType[*pflag.ValueRequiredError](err); err != nil && (!lacksValue || !c.inText) {
		return err
	}
	if c.inText && flags.NArg() == 0 {
		return nil
	}
	return cmd.ValidateArgs(flags.Args())
}

// Each command in a code block or a code span must parse, and so must each example of --help.
func TestTheManualsCommandsParse(t *testing.T) {
	texts := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "examples/*.md", "charts/*/*.md"} {
		files, err := filepath.Glob("../../" + pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			texts[file] = page(t, file)
		}
	}
	for _, cmd := range below(rootCommand()) {
		texts[cmd.CommandPath()+" --help"] = fmt.Sprintf("```\n%s\n```", cmd.Example)
	}
	seen := 0
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		for _, c := range callsIn(texts[name]) {
			seen++
			if err := c.parse(); err != nil {
				t.Errorf("%s: sallyport %s: %v", name, strings.Join(c.words, " "), err)
			}
		}
	}
	if seen < 100 {
		t.Errorf("only %d commands were found", seen)
	}
}

func TestWrongCommandsInAPageAreFound(t *testing.T) {
	for _, text := range []string{
		"Run `kubectl sallyport failover`.",
		"Run `sallyport version 192.0.2.10`.",
		"Run `sallyport status --wait soon`.",
		"Run `helm template … | sallyport check --all -`.",
		"```\nsallyport trace\n```",
		"```sh\nbin/lab exec n1 bin/sallyport status --http\n```",
		"```console\n$ kubectl -n sallyport exec POD -- sallyport audit \\\n  --when now\n```",
		"```ini\nExecStart=/usr/local/bin/sallyport allowlist synch\n```",
	} {
		if calls := callsIn(text); len(calls) != 1 || calls[0].parse() == nil {
			t.Errorf("%q passes, with the calls %v", text, calls)
		}
	}
}
