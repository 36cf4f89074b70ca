package gateway

import (
	"strings"
	"testing"

	"github.com/sallyport/sallyport/gateway/news"
)

func TestAStepOfARotationWaitsForTheOtherGateways(t *testing.T) {
	keysOf := func(names string) (keys [][]byte) {
		for _, name := range strings.Fields(names) {
			keys = append(keys, []byte(name))
		}
		return keys
	}
	for _, c := range []struct{ file, current, other, want string }{
		{"old new", "old", "old", "old new"},
		{"new old", "old new", "old", "old new"},
		{"new old", "old new", "old new", "new old"},
		{"new old", "old", "old", "old new"},
		{"new", "new old", "old new", "new old"},
		{"new", "new old", "new old", "new"},
		{"new", "old new", "old", "old new"},
		{"new", "old", "old", "new"}, // the key has leaked
	} {
		told := fingerprints(keysOf(c.other))
		keys, waitsFor := safeKeys(keysOf(c.file), keysOf(c.current), map[string]news.News{"b": {Keys: told, Encrypts: told[0]}})
		if got := fingerprints(keys); strings.Join(got, " ") != strings.Join(fingerprints(keysOf(c.want)), " ") || (len(waitsFor) > 0) != (c.want != c.file) {
			t.Errorf("%+v: uses %q, and waits for %v", c, keys, waitsFor)
		}
	}
}
