package cni

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Settings are what the plugin needs to start a bystander without the agent. They survive a reboot.
type Settings struct {
	// The agent's source is the directory Manifests, or the API server. API is nil if the plugin has no account there.
	Manifests string             `json:"manifests,omitempty"`
	API       *cluster.APIAccess `json:"api,omitempty"`
	// APIServers are the endpoints of the API server's Service. The saved view does not have them.
	APIServers []netip.AddrPort `json:"apiServers,omitempty"`
	// View and DeletedRoutes name the files of the state directory that have the cluster state, and the routes that may come back.
	View          string `json:"view"`
	DeletedRoutes string `json:"deletedRoutes"`

	// The rest is for the rules that guard bystanders. Most of it comes from the agent's flags.
	Tunnel        tunnel.Config             `json:"tunnel"`
	HolderAPIPort uint16                    `json:"holderAPIPort"`
	SegmentPort   uint16                    `json:"segmentPort"`
	BPFDir        string                    `json:"bpfDir,omitempty"`
	Insides       map[netip.Addr]netip.Addr `json:"insides"` // the inside address of each VIP that has options
	Blocks        cluster.Blocks            `json:"blocks"`
	Internal      []netip.Prefix            `json:"internal"`
	PodPool       []netip.Prefix            `json:"podPool"`
	Outside       []netip.Addr              `json:"outside"` // the gateways without a Node
	Names         cluster.Names             `json:"names"`   // the addresses of the exclusive routes' hostnames
}

func (c PluginConf) settingsFile() string { return filepath.Join(c.StateDir, "agent-cni.json") }

// ReadSettings returns the settings that an agent has last written.
func (c PluginConf) ReadSettings() (s Settings, _ error) {
	if err := readJSON(c.settingsFile(), &s); err != nil {
		return s, fmt.Errorf("read the agent's settings: %w", err)
	}
	return s, nil
}

// saveSettings does nothing on a node without the plugin.
func (g *Gate) saveSettings() error {
	g.filesMu.Lock()
	defer g.filesMu.Unlock()
	if !exists(g.conf.File) {
		return nil
	}
	return g.writeSettings()
}

func (g *Gate) writeSettings() error {
	before, err := g.conf.ReadSettings()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.log.Warn("cannot read the CNI plugin's settings, and writes them again", "error", err)
	}
	s := g.settings()
	s.Manifests = g.cfg.Manifests
	s.BPFDir = g.cfg.BPFDir
	if !g.open.Load() { // the agent may not know the addresses yet
		s.Names = before.Names
	}
	if len(s.APIServers) == 0 { // the agent has not read them yet
		s.APIServers = before.APIServers
	}
	if g.cfg.Account != nil {
		s.API = new(g.cfg.Account.Access())
		if s.API.Token == "" && before.API != nil { // the previous agent's may still be valid
			s.API.Token = before.API.Token
		}
	}
	return writeJSON(g.conf.settingsFile(), s)
}
