package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

func TestTheFastPathsMapsGrowUnderTraffic(t *testing.T) {
	inAreaImpaired(t)
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: slices.Concat(unhurried, fastPath)})
	w.watchARP()
	daemons := []*lab.Program{w.gateway(1), w.agent(2)}
	const fullSize = 1 << 16
	for _, p := range daemons {
		await.True(t, "the programs are loaded", func() bool { return w.mapsOf(p) > 0 })
		if size := w.largestLRUMap(p); size >= fullSize && runtime.NumCPU() < 128 {
			t.Fatalf("without traffic, a map has room for %d flows", size)
		}
	}
	l := w.startLoad(2)
	w.goesBeside(2)
	w.passesBeside(1)
	w.dialMany(selected(2), partner, 10000, max(2048, 256*runtime.NumCPU())+100)
	for _, p := range daemons {
		w.await(func() error {
			if size := w.largestLRUMap(p); size < fullSize {
				return fmt.Errorf("the largest map has room for %d flows", size)
			}
			return nil
		})
	}
	w.goesBeside(2)
	w.passesBeside(1)
	l.kept()
}

// largestLRUMap returns the most entries that one of a process's LRU maps has room for.
func (w *world) largestLRUMap(p *lab.Program) (size int) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/fdinfo/*", p.Pid))
	w.must(err)
	lru := regexp.MustCompile(fmt.Sprintf(`(?s)map_type:\s+%d\n.*max_entries:\s+(\d+)`, ebpf.LRUHash))
	for _, file := range files {
		text, _ := os.ReadFile(file) // the file may be closed by now
		if found := lru.FindSubmatch(text); found != nil {
			entries, _ := strconv.Atoi(string(found[1]))
			size = max(size, entries)
		}
	}
	return size
}
