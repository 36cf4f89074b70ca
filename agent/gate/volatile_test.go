package gate

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

func TestADirectoryThatARebootEmptiesIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		conf, bin, run, off bool // the first three are in memory
		view                cluster.Snapshot
		want                string
	}{
		"configuration":       {conf: true, view: closed, want: "pods will start before"},
		"plugins":             {bin: true, view: closed, want: "no pod can start until"},
		"both":                {conf: true, bin: true, view: closed, want: "pods will start before"},
		"only the mark":       {run: true, view: closed},
		"the plugin is off":   {conf: true, bin: true, off: true, view: closed},
		"no route":            {conf: true, bin: true},
		"no route is at risk": {conf: true, bin: true, view: failOpen},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := host(t)
			cfg.Off = c.off
			memory := hostIn(t, "/dev/shm")
			var named []string
			if c.conf {
				cfg.ConfDir = memory.ConfDir
				named = append(named, cfg.ConfDir)
			}
			if c.bin {
				cfg.BinDir = memory.BinDir
				named = append(named, cfg.BinDir)
			}
			if c.run {
				cfg.RunDir = memory.RunDir
			}
			run(t, cfg, func(g *Gate, pass func(time.Duration)) {
				if err := g.Open(c.view); err != nil {
					t.Fatal(err)
				}
				pass(checkEvery)
				problems := g.Problems()
				if c.want == "" {
					if len(problems) > 0 {
						t.Errorf("a false alarm: %v", problems)
					}
					return
				}
				for _, part := range append(named, c.want) {
					if len(problems) != 1 || !strings.Contains(fmt.Sprint(problems), part) {
						t.Errorf("no report with %q: %v", part, problems)
					}
				}
				if !g.installed() {
					t.Error("the plugin is not installed, so new pods cannot announce their addresses")
				}
			})
		})
	}
}
