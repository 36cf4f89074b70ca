package gossip

import (
	"fmt"
	"testing"

	"github.com/sallyport/sallyport/e2e/released"
)

// Gateways of two versions hear each other only with the same keys, in the same order.
func TestReleasedKeysAreTheSame(t *testing.T) {
	released.Each(t, "gossip-key", func(t *testing.T, path string) {
		keys, err := LoadKeys(path)
		if err != nil {
			t.Fatal(err)
		}
		var lines []string
		for i, key := range keys {
			lines = append(lines, fmt.Sprintf("%d %x", i+1, key))
		}
		released.Means(t, path, "gossip-keys", lines)
	})
}
