package main

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/internal/spelling"
)

const envPrefix = "SALLYPORT_"

// envName returns the name of the environment variable that sets a flag.
func envName(f *pflag.Flag) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
}

// fromEnvironment sets the flags that are missing from the command line from their environment variables.
func fromEnvironment(cmd *cobra.Command) error {
	var errs []error
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		name := envName(f)
		value, set := os.LookupEnv(name)
		if !set || f.Changed {
			return
		}
		_ = cmd.Flags().SetAnnotation(f.Name, setByVariable, []string{name}) // the flag exists
		for _, v := range valuesOf(f, value) {
			if err := cmd.Flags().Set(f.Name, v); err != nil {
				errs = append(errs, fmt.Errorf("%s=%q: %w", name, value, explainValue(cmd, err)))
			}
		}
	})
	return errors.Join(errs...)
}

// valueHints says what a flag of each type accepts, where the parser's own error does not.
var valueHints = map[string]string{"bool": "true or false", "duration": "a number with a unit, such as 500ms or 30s"}

// removedFlags says what to do about each flag that the previous release accepted.
var removedFlags = map[string]string{
	"strict":    "was removed, because its protections are always on: delete it",
	"replicate": "was removed, because gateways always replicate: delete it",
}

// explainValue rewords the error of a flag's value, or of a removed flag.
func explainValue(_ *cobra.Command, err error) error {
	if unknown, is := errors.AsType[*pflag.NotExistError](err); is && removedFlags[unknown.GetSpecifiedName()] != "" {
		return fmt.Errorf("--%s %s", unknown.GetSpecifiedName(), removedFlags[unknown.GetSpecifiedName()])
	}
	bad, is := errors.AsType[*pflag.InvalidValueError](err)
	if !is || valueHints[bad.GetFlag().Value.Type()] == "" {
		return err
	}
	return fmt.Errorf("--%s %q: give %s", bad.GetFlag().Name, bad.GetValue(), valueHints[bad.GetFlag().Value.Type()])
}

// valuesOf returns the values with which a variable sets its flag. Commas and white space both separate the entries of
// a list.
func valuesOf(f *pflag.Flag, value string) (values []string) {
	words := strings.FieldsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	switch f.Value.Type() {
	case "stringSlice":
		if !strings.Contains(value, `"`) && !strings.Contains(value, kube.Join) {
			// The value is a plain list. Other values stay as they are, because spaces may belong to a quoted entry, or to the
			// label selector of a "kube:" entry of --join.
			return []string{strings.Join(words, ",")}
		}
	// This is --vip, whose options follow its address after commas. Each address begins a new value, so
	// "192.0.2.10,via=10.0.0.10,192.0.2.11" gives two.
	case "stringArray":
		for _, word := range words {
			if len(values) == 0 || startsWithAddress.MatchString(word) {
				values = append(values, word)
			} else {
				values[len(values)-1] += "," + word
			}
		}
		return values
	}
	return []string{value}
}

var startsWithAddress = regexp.MustCompile(`^(\d|\[|[[:xdigit:]]*:)`)

// setByVariable is the annotation of a flag that fromEnvironment has set.
const setByVariable = "variable"

// onCommandLine reports whether the user gave the flag itself, and not its environment variable.
func onCommandLine(flags *pflag.FlagSet, name string) bool {
	return flags.Changed(name) && flags.Lookup(name).Annotations[setByVariable] == nil
}

// serviceLinks matches the variables that Kubernetes sets for each Service
// (kubernetes.io/docs/concepts/services-networking/service, environment variables). Those of a Service called sallyport
// have our prefix.
var serviceLinks = regexp.MustCompile(`_(SERVICE_(HOST|PORT(_\w+)?)|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// misspeltVariables returns a warning for each variable that no command reads but that resembles one that is read, or that was
// removed. It considers the flags of all commands, because several commands may share one environment.
func misspeltVariables(cmd *cobra.Command, environ []string) (warnings []string) {
	known := map[string]bool{}
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		for _, flags := range []*pflag.FlagSet{c.Flags(), c.PersistentFlags()} {
			flags.VisitAll(func(f *pflag.Flag) { known[envName(f)] = true })
		}
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(cmd.Root())
	var names []string
	for _, name := range slices.Sorted(maps.Keys(known)) {
		names = append(names, strings.TrimPrefix(name, envPrefix))
	}
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		short, ours := strings.CutPrefix(name, envPrefix)
		// Skip the variables without our prefix, the known ones, and those that Kubernetes sets for a Service. A name that ends
		// in _PORT could also be a misspelt port flag. It counts as Kubernetes' only if its value is a URL, such as
		// tcp://10.0.0.1:80.
		isServiceLink := serviceLinks.MatchString("_"+short) && (!strings.HasSuffix(name, "_PORT") || strings.Contains(value, "://"))
		if !ours || known[name] || isServiceLink {
			continue
		}
		if fix := removedFlags[strings.ToLower(short)]; fix != "" {
			warnings = append(warnings, name+" "+fix)
		} else if meant := spelling.Nearest(short, names); meant != "" {
			warnings = append(warnings, fmt.Sprintf("%s is not a known variable: did you mean %s%s?", name, envPrefix, meant))
		}
	}
	return warnings
}

// logger writes text for a person on a terminal, JSON otherwise.
func logger(cmd *cobra.Command) (*slog.Logger, error) {
	name, _ := cmd.Flags().GetString("log-level")
	var level slog.Level
	if err := level.UnmarshalText([]byte(name)); err != nil {
		return nil, fmt.Errorf("--log-level %s: choose debug, info, warn or error", name)
	}
	options := &slog.HandlerOptions{Level: level}
	var log *slog.Logger
	out := newLogWriter(os.Stderr, func(dropped int64) {
		log.Warn("log lines were dropped, because standard error was blocked", "lines", dropped)
	})
	if term.IsTerminal(int(os.Stderr.Fd())) {
		log = slog.New(slog.NewTextHandler(out, options))
	} else {
		log = slog.New(slog.NewJSONHandler(out, options))
	}
	return log, nil
}

// daemonLogger is logger for a command that keeps running. Its first line has the version, for bug reports.
func daemonLogger(cmd *cobra.Command) (*slog.Logger, error) {
	log, err := logger(cmd)
	if err == nil {
		log.Info("starting", "command", cmd.CommandPath(), "version", version(), "go", runtime.Version(), "arch", runtime.GOARCH)
	}
	return log, err
}
