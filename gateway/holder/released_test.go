package holder

import (
	"encoding/json"
	"log/slog"
	"os"
	"testing"

	records "github.com/sallyport/sallyport/e2e/released"
)

func TestReleasedElectionStatesOpenWhole(t *testing.T) {
	records.Each(t, "stored/gateway-election", func(t *testing.T, path string) {
		before, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		var fields map[string]any
		if err := json.Unmarshal(before, &fields); err != nil {
			t.Fatal(err)
		}
		cfg := Config{Name: fields["name"].(string), StateDir: t.TempDir()}
		if err := os.WriteFile(cfg.electionStateFile(), before, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := cfg.saveElectionState(cfg.loadElectionState(slog.New(slog.DiscardHandler))); err != nil {
			t.Fatal(err)
		}
		now, err := os.ReadFile(cfg.electionStateFile())
		if err != nil {
			t.Fatal(err)
		}
		for _, copyOfFlags := range []string{"replicas", "join", "seats"} { // the flags must name the voters
			delete(fields, copyOfFlags)
		}
		if before, err = json.Marshal(fields); err != nil {
			t.Fatal(err)
		}
		records.Whole(t, before, now)
	})
}
