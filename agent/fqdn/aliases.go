package fqdn

import (
	"encoding/json"
	"errors"
	"io/fs"
	"slices"

	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// An alias is a DNS name that no route lists, but whose CNAME chain leads to a route's hostname. This file keeps the known
// aliases over a restart of the agent.

// restoreAliases reads the aliases (see inspector.Aliases) that the previous agent has saved. Without them, this agent would
// remove the aliases' nftables rules when it first writes its own.
func (s *Service) restoreAliases() {
	// The file has the same size limit as the saved cluster state.
	text, err := safefile.Read(s.cfg.AliasFile, savedview.MaxSize)
	if err == nil {
		err = json.Unmarshal(text, &s.savedAliases)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.Log.Warn("cannot read the saved aliases of FQDN destinations, learning them again", "error", err)
	}
	s.inspector.Aliases.Restore(s.savedAliases)
}

// saveAliases writes the file if the aliases have changed, or if the last write has failed.
func (s *Service) saveAliases() {
	aliases := s.inspector.Aliases.List()
	if slices.Equal(aliases, s.savedAliases) && !atomicfile.Failed(s.cfg.AliasFile) {
		return
	}
	text, _ := json.Marshal(aliases)
	_ = atomicfile.WriteUnsynced(s.cfg.AliasFile, 0o600, text) // the status reports a failure
	s.savedAliases = aliases
}
