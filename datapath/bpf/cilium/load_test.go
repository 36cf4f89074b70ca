package cilium

import (
	"errors"
	"os"
	"runtime"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

// Without CAP_PERFMON the verifier is stricter, and more so on older kernels. bin/vm runs this test there.
func TestTheProgramsLoadWithTheChartsCapabilities(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	_ = liftMemlock()      // only Linux 5.10 needs it
	runtime.LockOSThread() // for good: the thread ends with the test
	must(t, ethernet.ConfineThread())
	all, err := loadCatch()
	must(t, err)
	for name, program := range all.Programs {
		spec := all.Copy()
		spec.Programs = map[string]*ebpf.ProgramSpec{name: program}
		for _, m := range spec.Maps {
			m.Pinning, m.MaxEntries = ebpf.PinNone, 1
		}
		loaded, err := ebpf.NewCollection(spec)
		var rejected *ebpf.VerifierError
		switch {
		case errors.As(err, &rejected):
			t.Errorf("%s: %-6v", name, rejected)
		case err != nil:
			t.Errorf("%s: %v", name, err)
		default:
			loaded.Close()
		}
	}
}
