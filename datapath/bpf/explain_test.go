package bpf

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

func TestAVerifiersRejectionIsNoMissingCapability(t *testing.T) {
	for err, want := range map[error]string{
		&ebpf.VerifierError{Cause: unix.EACCES, Log: []string{"invalid read from stack"}}: "verifier rejects",
		&ebpf.VerifierError{Cause: unix.EPERM}:                                            "needs the capabilities",
		unix.EINVAL:                                                                       "Linux 6.6",
	} {
		if got := Explain(fmt.Errorf("load: %w", err), "6.6", "tcx").Error(); !strings.Contains(got, want) {
			t.Errorf("%s, want %q", got, want)
		}
	}
}
