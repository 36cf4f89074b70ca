package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strconv"
	"strings"
)

// describeMachine names this machine's kernel, hardware and tools.
func describeMachine() string {
	tools := []string{runtime.Version()}
	for _, t := range [][]string{{"nft", "--version"}, {"keepalived", "--version"}, {"conntrackd", "-v"}} {
		if path, err := exec.LookPath(t[0]); err == nil {
			tools = append(tools, t[0]+" "+toolVersion(path, t[1:]...))
		}
	}
	return fmt.Sprintf("Linux %s, %d × %s, %s memory; %s.",
		kernelVersion(), runtime.NumCPU(), field("/proc/cpuinfo", "model name"), memory(), strings.Join(tools, ", "))
}

// kernelVersion leaves out the builder's own suffix.
func kernelVersion() string { return versionForm.FindString(read("/proc/sys/kernel/osrelease")) }

var versionForm = regexp.MustCompile(`\d+(\.\d+)+`)

func toolVersion(path string, args ...string) string {
	out, err := exec.Command(path, args...).CombinedOutput()
	if v := versionForm.FindString(string(out)); err == nil && v != "" {
		return v
	}
	return "of unknown version"
}

func memory() string {
	kib, _ := strconv.ParseFloat(strings.TrimSuffix(field("/proc/meminfo", "MemTotal"), " kB"), 64)
	return fmt.Sprintf("%.0f GiB", kib/(1<<20))
}

// field is the first value of a name in a file of "name : value" lines.
func field(path, name string) string {
	for line := range strings.Lines(read(path)) {
		if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

func read(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}
