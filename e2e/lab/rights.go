package lab

import (
	"os"
	"slices"
	"strings"
)

// Capabilities are those that the chart gives to each command of sallyport. A test of the chart compares them with
// the rendered containers. More would hide faults: with CAP_PERFMON, for example, the BPF verifier is more lenient.
var Capabilities = map[string][]string{
	"gateway": {"NET_ADMIN", "NET_RAW", "SYS_NICE", "BPF", "IPC_LOCK"},
	"agent":   {"NET_ADMIN", "NET_RAW", "DAC_OVERRIDE", "BPF"},
	"cleanup": {"NET_ADMIN", "NET_RAW", "DAC_OVERRIDE"},
	"proxy":   {},
	"bird":    {"NET_ADMIN", "NET_BIND_SERVICE", "NET_RAW"},
}

// confine returns the start of a command line that runs a program with the capabilities of the sallyport command,
// except those named in without.
func (l *Lab) confine(command string, without ...string) []string {
	set, capabilities := "-all", Capabilities[command]
	var limits []string
	if command == string(Agent) && l.Options.Cilium != "" && countsMemlock() {
		capabilities = append(slices.Clone(capabilities), "SYS_RESOURCE") // as with agent.liftMemlock
		limits = []string{"prlimit", "--memlock=65536"}                   // the stand-in has lifted the lab's own limit
	}
	for _, c := range capabilities {
		if c = strings.ToLower(c); !slices.Contains(without, c) {
			set += ",+" + c
		}
	}
	return append(limits, "setpriv", "--no-new-privs", "--inh-caps", "-all", "--bounding-set", set)
}

// countsMemlock reports whether the kernel counts BPF maps against RLIMIT_MEMLOCK, by the same test as the chart.
func countsMemlock() bool {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease") // no lab works without /proc
	return strings.HasPrefix(string(release), "5.10.")
}

// Confined returns a command line that runs a sallyport command with the chart's capabilities.
func (l *Lab) Confined(command string, args ...string) []string {
	return slices.Concat(l.confine(command), []string{l.Options.Binary, command}, args)
}

// StartWithout starts a program that lacks some of its capabilities. They are named as setpriv(1) names them, and
// separated by commas: "sys_nice,bpf".
func (l *Lab) StartWithout(capabilities string, role Role, j int, args ...string) (*Program, error) {
	return l.start(role, j, append(l.confine(string(role), strings.Split(capabilities, ",")...), l.Options.Binary), args)
}

// Cleanup runs `sallyport cleanup` on node j, and returns its output.
func (l *Lab) Cleanup(j int, args ...string) (string, error) {
	line := l.Confined("cleanup", args...)
	return l.Exec(NodeName(j), line[0], line[1:]...)
}
