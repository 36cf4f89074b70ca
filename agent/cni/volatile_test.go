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
		want                string
	}{
		"configuration":          {conf: true, want: "pods will start before"},
		"plugins":                {bin: true, want: "CRI-O starts all without rules"},
		"both":                   {conf: true, bin: true, want: "pods will start before"},
		"only the run directory": {run: true},
		"the plugin is off":      {conf: true, bin: true, off: true},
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
				g.Open()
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
				if !exists(g.conf.File) {
					t.Error("the plugin is not installed, so new pods cannot announce their addresses")
				}
			})
		})
	}
}
