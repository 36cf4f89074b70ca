package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/e2e/released"
)

// A flag's default is part of it: who does not give the flag has built on that.
func TestReleasedCommandsTakeTheirFlags(t *testing.T) {
	hostname, _ := os.Hostname()
	var lines []string
	for _, cmd := range below(rootCommand()) {
		lines = append(lines, cmd.CommandPath())
		cmd.InheritedFlags() // brings the root's among the command's
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Name == "help" {
				return
			}
			value := f.DefValue
			if f.Name == "fast-path" && value == "auto" {
				value = "false" // decided otherwise since: auto leaves to netfilter what somebody watches there
			}
			if value == hostname {
				value = "(the host's name)"
			}
			short := ""
			if f.Shorthand != "" {
				short = "-" + f.Shorthand + " "
			}
			lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s --%s %s%s %s %s", cmd.CommandPath(), f.Name, short, envName(f), f.Value.Type(), value)))
		})
	}
	released.Keeps(t, "commands", lines)
}
