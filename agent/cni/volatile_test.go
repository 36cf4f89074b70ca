package cni

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestADirectoryThatARebootEmptiesIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		conf, bin, run, off bool // the first three are in memory
		needed              bool
		want                string
	}{
		"configuration":       {conf: true, needed: true, want: "pods will start before"},
		"plugins":             {bin: true, needed: true, want: "no pod can start until"},
		"both":                {conf: true, bin: true, needed: true, want: "pods will start before"},
		"only the mark":       {run: true, needed: true},
		"the plugin is off":   {conf: true, bin: true, off: true, needed: true},
		"no route":            {conf: true, bin: true},
		"no route is at risk": {conf: true, bin: true},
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
				if err := g.Open(c.needed); err != nil {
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
