package holder

import (
	"log/slog"
	"os"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/election"
)

func TestOnlyItsOwnWholeStateIsRecalled(t *testing.T) {
	const same = "the same name"
	vips := []string{"192.0.2.10"}
	for name, change := range map[string]func(*Config){
		same:             func(*Config) {},
		"another --name": func(c *Config) { c.Name = "d" },
		"a damaged file": func(c *Config) { _ = os.Truncate(c.electionStateFile(), 30) },
	} {
		cfg := Config{Name: "a", StateDir: t.TempDir()}
		if err := cfg.saveElectionState(election.Memory{Distrusted: vips}); err != nil {
			t.Fatal(err)
		}
		change(&cfg)
		if got := cfg.loadElectionState(slog.New(slog.DiscardHandler)).Distrusted; slices.Equal(got, vips) != (name == same) {
			t.Errorf("with %s, it recalls %q", name, got)
		}
	}
}

func TestAShorterStoredPromiseDoesNotOutliveAStart(t *testing.T) {
	cfg := Config{Name: "a", StateDir: t.TempDir(), Timing: election.Profiles["wan"]}
	if err := cfg.saveElectionState(election.Memory{Promise: 1}); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	first := cfg.loadElectionState(log)
	if second := cfg.loadElectionState(log); first.Promise != 1 || second.Promise != 0 {
		t.Errorf("two starts recall %+v and %+v", first, second)
	}
}
