package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const commandsPage = "../../docs/reference/commands.md"

var update = flag.Bool("update", false, "write the tables of flags into docs/reference/commands.md")

// groups have flags in common, which the page has once for all of a group.
var groups = [][]string{
	{"sallyport gateway", "sallyport agent"},
	{"sallyport status", "sallyport dashboard", "sallyport trace", "sallyport doctor", "sallyport audit", "sallyport handover", "sallyport alone"},
	{"sallyport allowlist", "sallyport allowlist sync"},
}

// shared reports whether all of a group have the flag, with the same default and meaning.
func shared(commands map[string]*cobra.Command, group []string, name string) bool {
	for _, of := range group {
		f, first := commands[of].LocalFlags().Lookup(name), commands[group[0]].LocalFlags().Lookup(name)
		if f == nil || first == nil || f.Usage != first.Usage || f.DefValue != first.DefValue {
			return false
		}
	}
	return true
}

// flagTable is what the page says of the flags of a command, or of those that a group shares.
func flagTable(commands map[string]*cobra.Command, of []string) string {
	var b strings.Builder
	b.WriteString("| Flag | Default | Description |\n|---|---|---|\n")
	hostname, _ := os.Hostname()
	commands[of[0]].LocalFlags().VisitAll(func(f *pflag.Flag) {
		inGroup := slices.ContainsFunc(groups, func(group []string) bool {
			return slices.Contains(group, of[0]) && shared(commands, group, f.Name)
		})
		ofGateway := strings.HasPrefix(f.Usage, "with --preflight: ") && f.Name != "vip" // the page has them for the gateway
		if f.Name == "help" || f.Hidden || isOfKubectl(f) || ofGateway || inGroup != (len(of) > 1) {
			return
		}
		value := "`" + f.DefValue + "`"
		switch f.DefValue {
		case "", "[]":
			value = ""
		case hostname:
			value = "the host's name"
		}
		fmt.Fprintf(&b, "| `--%s` | %s | %s |\n", f.Name, value, f.Usage)
	})
	return b.String()
}

// below are a command and all that are under it.
func below(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, c := range cmd.Commands() {
		all = append(all, below(c)...)
	}
	return all
}

func page(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestCommandsPageHasEveryCommandAndFlag(t *testing.T) {
	before := page(t, commandsPage)
	after := before
	commands, tables := map[string]*cobra.Command{}, slices.Clone(groups)
	for _, cmd := range below(rootCommand()) {
		name := cmd.CommandPath()
		commands[name] = cmd
		if !strings.Contains(after, "\n## "+name+"\n") {
			t.Errorf("%s has no section of %s", commandsPage, name)
		}
		if cmd.HasAvailableLocalFlags() {
			tables = append(tables, []string{name})
		}
	}
	for _, of := range tables {
		begin, end := "<!-- flags of "+strings.Join(of, ", ")+" -->\n", "<!-- end -->"
		head, rest, found := strings.Cut(after, begin)
		_, tail, ended := strings.Cut(rest, end)
		if !found || !ended {
			t.Fatalf("%s has no place for these flags: write %s%s", commandsPage, begin, end)
		}
		after = head + begin + flagTable(commands, of) + end + tail
	}
	switch {
	case after == before:
	case *update:
		if err := os.WriteFile(commandsPage, []byte(after), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		t.Errorf("%s has not the flags of the program: run make docs", commandsPage)
	}
}
