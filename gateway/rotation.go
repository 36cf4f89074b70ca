package gateway

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/gateway/news"
	"github.com/sallyport/sallyport/host/status"
)

// The gateways encrypt their gossip with the first key of a key file, and accept all its keys. A rotation edits that file in
// three steps: [old] becomes [old new], then [new old], then [new]. Each step reaches the gateways at different times, so a
// gateway delays a step that would cut another gateway off. A key file without any of the current keys is applied at once,
// because it means that a key has leaked.

// othersKeys returns, by name, what each live gateway has advertised about its keys: the fingerprints of those in its file
// (Keys), and of the one that it encrypts with (Encrypts).
func (r *Gateway) othersKeys() map[string]news.News {
	all := map[string]news.News{}
	for _, m := range r.gossip.Members() {
		if n := news.Of(m); m.Alive && len(n.Keys) > 0 {
			all[m.Name] = n
		}
	}
	return all
}

func fingerprints(keys [][]byte) (all []string) {
	for _, key := range keys {
		all = append(all, gossip.Fingerprint(key))
	}
	return all
}

// safeKeys returns the keys to use: those of the file, changed so that no other gateway is cut off. current are the keys in use
// so far. waitsFor names the gateways for whose sake the result differs from the file, sorted.
func safeKeys(file, current [][]byte, others map[string]news.News) (keys [][]byte, waitsFor []string) {
	inFile := fingerprints(file)
	// A file without any of the current keys is applied at once.
	if !slices.ContainsFunc(fingerprints(current), func(f string) bool { return slices.Contains(inFile, f) }) {
		return file, nil
	}
	keys = slices.Clone(file)
	for name, other := range others {
		// If the file has a new first key, and the other gateway neither lists nor uses it, that gateway could not decrypt our
		// messages. Keep encrypting with the current first key.
		if !slices.Contains(other.Keys, inFile[0]) && other.Encrypts != inFile[0] && inFile[0] != gossip.Fingerprint(current[0]) {
			keys = slices.Insert(slices.DeleteFunc(keys, func(key []byte) bool { return slices.Equal(key, current[0]) }), 0, current[0])
			waitsFor = append(waitsFor, name)
		}
		// If the other gateway still encrypts with a key that the file has lost, keep accepting that key.
		if i := slices.Index(fingerprints(current), other.Encrypts); i >= 0 && !slices.Contains(inFile, other.Encrypts) {
			if !slices.Contains(fingerprints(keys), other.Encrypts) {
				keys = append(keys, current[i])
			}
			waitsFor = append(waitsFor, name)
		}
	}
	slices.Sort(waitsFor)
	return keys, slices.Compact(waitsFor)
}

// describeRotation adds to a status the gateways whose key files differ from this one's. That is a problem if this gateway
// delays a step of the rotation for them, and otherwise a note.
func (r *Gateway) describeRotation(s *status.Status, _ cluster.Plan) {
	state := r.keys.Load() // the result of the last reload of the key file
	if state == nil {
		return
	}
	if doubt := gossip.KeyFileDoubt(r.cfg.KeyFile); doubt != "" {
		s.Notes = append(s.Notes, cluster.KeyFileDoubtful.OnField(cluster.KindGateway.Named(r.cfg.NodeName), "--gossip-key-file",
			doubt))
	}
	var differing []string
	for name, other := range r.othersKeys() {
		if !slices.Equal(other.Keys, state.inFile) {
			differing = append(differing, fmt.Sprintf("%s has %s", name, strings.Join(other.Keys, ",")))
		}
	}
	slices.Sort(differing)
	self := cluster.KindGateway.Named(r.cfg.NodeName)
	ownKeys := strings.Join(state.inFile, ",")
	switch have := fmt.Sprintf("this gateway has the keys %s, and %s", ownKeys, strings.Join(differing, ", ")); {
	case len(differing) == 0:
	case len(state.waitsFor) > 0:
		p := cluster.KeyRotationWaits.OnField(self, "--gossip-key-file",
			have+": this gateway keeps using a former key, or "+strings.Join(state.waitsFor,
				" and ")+" would be cut off: give all gateways the same key file")
		s.Problems = append(s.Problems, p)
	default:
		p := cluster.KeyRotationIncomplete.OnField(self, "--gossip-key-file",
			"a step of a key rotation is not complete: "+have+": begin the next step only when this note is gone")
		s.Notes = append(s.Notes, p)
	}
}
