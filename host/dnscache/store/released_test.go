package store

import (
	"encoding/json"
	"log/slog"
	"os"
	"testing"

	"github.com/sallyport/sallyport/e2e/released"
)

// Pods may still use any address of the list after an upgrade.
func TestReleasedListsOfNamesOpenWhole(t *testing.T) {
	for _, name := range []string{"stored/agent-names", "stored/gateway-names"} {
		released.Each(t, name, func(t *testing.T, path string) {
			before, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			now, err := json.Marshal(stored{Format: format, VIPs: New(Config{File: path, Log: slog.New(slog.DiscardHandler)}).caches})
			if err != nil {
				t.Fatal(err)
			}
			released.Whole(t, before, now)
		})
	}
}
