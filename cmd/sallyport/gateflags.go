package main

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/agent/gate"
)

// gateFlags configure the CNI plugin that makes pods wait for the node's rules after a boot.
type gateFlags struct {
	confDir, binDir, runDir string
	gate                    bool
}

func (p *gateFlags) register(f *pflag.FlagSet) {
	f.StringVar(&p.confDir, "cni-conf-dir", "", "folder of the CNI's configuration on this host, such as /etc/cni/net.d; default: the CNI is left alone")
	f.StringVar(&p.binDir, "cni-bin-dir", "", "folder of the CNI's plugins on this host, such as /opt/cni/bin")
	f.StringVar(&p.runDir, "run-dir", gate.RunDir, "folder, emptied by a boot, for the mark that the rules are in place")
}

func (p *gateFlags) config() (gate.Config, error) {
	self, err := os.Executable()
	if err != nil {
		return gate.Config{}, fmt.Errorf("find %s beside this program: %w", gate.Plugin, err)
	}
	c := gate.Config{ConfDir: p.confDir, BinDir: p.binDir, RunDir: p.runDir, Off: !p.gate, Program: filepath.Join(filepath.Dir(self), gate.Plugin)}
	return c, c.Validate()
}
