package recording

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/cilium/ebpf"
)

// program is a BPF program with the values of its constants. The verifier skips the code that those turn off. The instructions are
// not recorded, because the kernel has rewritten them: they come from the committed object files.
type program struct {
	Name      string
	Constants []byte // the section .rodata; nil if the program reads none
}

const constantsSection = ".rodata"

// lastProgram is the newest program that was looked at. Programs belong to no network namespace.
var lastProgram struct {
	sync.Mutex
	id ebpf.ProgramID
}

// newPrograms returns those of Sallyport's programs whose constants have a new shape: other words of them are zero.
func newPrograms() (found []record, err error) {
	lastProgram.Lock()
	defer lastProgram.Unlock()
	for {
		id, err := ebpf.ProgramGetNextID(lastProgram.id)
		if errors.Is(err, os.ErrNotExist) {
			return found, nil
		}
		if err != nil {
			return nil, err
		}
		lastProgram.id = id
		p, err := readProgram(id)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("read BPF program %d: %w", id, err)
		}
		if err == nil && p != nil && isNew(p.shape()) {
			found = append(found, record{Program: p})
		}
	}
}

// readProgram returns nil for a program of other software.
func readProgram(id ebpf.ProgramID) (*program, error) {
	loaded, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return nil, err
	}
	defer loaded.Close()
	info, err := loaded.Info()
	if err != nil || !strings.HasPrefix(info.Name, "sally") {
		return nil, err
	}
	p := &program{Name: info.Name}
	maps, _ := info.MapIDs()
	for _, id := range maps {
		err = errors.Join(err, p.readConstants(id))
	}
	return p, err
}

// readConstants does nothing for a map of another section.
func (p *program) readConstants(id ebpf.MapID) error {
	m, err := ebpf.NewMapFromID(id)
	if err != nil {
		return err
	}
	defer m.Close()
	info, err := m.Info()
	if err == nil && info.Name == constantsSection {
		p.Constants, err = m.LookupBytes(uint32(0))
	}
	return err
}

func (p *program) shape() string {
	shape := fmt.Sprint(p.Name, len(p.Constants))
	for word := range slices.Chunk(p.Constants, 4) {
		shape += fmt.Sprint(" ", slices.Max(word) == 0)
	}
	return shape
}
