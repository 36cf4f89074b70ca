package main

import (
	"slices"

	"github.com/spf13/cobra"
)

// helpSections are the headings of --help. Cobra lists the other commands last.
var helpSections = []struct {
	title    string
	commands []string
}{
	{"Inspect and troubleshoot:", []string{"status", "dashboard", "doctor", "trace", "check", "audit", "probe", "reflect"}},
	{"Operate:", []string{"handover", "alone", "allowlist", "cleanup"}},
	{"Run as a service:", []string{"gateway", "agent", "proxy"}},
	{"Used by the Helm chart:", []string{"bird", "uninstall"}},
}

// groupCommands sorts the subcommands into helpSections. It adds only the sections that have a command on this operating
// system.
func groupCommands(root *cobra.Command) {
	for _, section := range helpSections {
		for _, cmd := range root.Commands() {
			if !slices.Contains(section.commands, cmd.Name()) {
				continue
			}
			cmd.GroupID = section.title
			if !root.ContainsGroup(section.title) {
				root.AddGroup(&cobra.Group{ID: section.title, Title: section.title})
			}
		}
	}
}
