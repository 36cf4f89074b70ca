package lab

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/await"
)

func TestProgramsHaveOnlyTheChartsCapabilities(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	l := Test(t, Options{Prefix: "spltr", Nodes: 1, PodsPerNode: -1, Binary: self, Env: []string{"SPLT_ROLE=program"}})
	const both = 1<<unix.CAP_NET_ADMIN | 1<<unix.CAP_NET_RAW | 1<<unix.CAP_BPF
	const agent = both | 1<<unix.CAP_DAC_OVERRIDE
	for name, c := range map[string]struct {
		start func() (*Program, error)
		want  uint64
	}{
		"gateway":         {func() (*Program, error) { return l.StartGateway(1) }, both | 1<<unix.CAP_SYS_NICE | 1<<unix.CAP_IPC_LOCK},
		"agent":           {func() (*Program, error) { return l.StartAgent(1) }, agent},
		"another release": {func() (*Program, error) { return l.StartOf(self, Agent, 1) }, agent},
		"full disk":       {func() (*Program, error) { return l.StartOnFullDisk(Agent, 1) }, agent},
		"without BPF":     {func() (*Program, error) { return l.StartWithout("bpf", Agent, 1) }, agent &^ (1 << unix.CAP_BPF)},
	} {
		p, err := c.start()
		if err != nil {
			t.Fatal(err)
		}
		await.Until(t, func() error { _, err := l.Status(p.Role, 1); return err })
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid))
		if want := fmt.Sprintf("CapPrm:\t%016x\n", c.want); err != nil || !strings.Contains(string(status), want) {
			t.Errorf("%s: want %q in\n%s%v", name, want, status, err)
		}
		if err := p.Kill(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestTheSystemdUnitsHaveTheChartsCapabilities(t *testing.T) {
	for _, role := range []string{"gateway", "agent"} {
		unit, err := os.ReadFile("../../packaging/linux/sallyport-" + role + ".service")
		if err != nil {
			t.Fatal(err)
		}
		line := regexp.MustCompile(`(?m)^CapabilityBoundingSet=.*`).FindString(string(unit))
		got := strings.Fields(strings.NewReplacer("CapabilityBoundingSet=", "", "CAP_", "").Replace(line))
		if want := slices.Sorted(slices.Values(Capabilities[role])); !slices.Equal(slices.Sorted(slices.Values(got)), want) {
			t.Errorf("the %s's unit has %v, want %v", role, got, want)
		}
	}
}
