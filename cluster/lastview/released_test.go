package lastview

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"

	"github.com/sallyport/sallyport/released"
)

// A host that starts without its source after an upgrade goes on by it.
func TestReleasedViewsOpenWhole(t *testing.T) {
	for _, name := range []string{"stored/agent-view", "stored/gateway-view"} {
		released.Each(t, name, func(t *testing.T, path string) {
			view, err := Restore(path)
			if err != nil {
				t.Fatal(err)
			}
			now, err := json.Marshal(toSaved(view))
			if err != nil {
				t.Fatal(err)
			}
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			_, before, _ := bytes.Cut(text, []byte("\n"))
			released.Whole(t, before, now)
		})
	}
}
