package savedview

import (
	"path/filepath"
	"testing"

	"github.com/sallyport/sallyport/e2e/released"
)

// A host that starts without its source after an upgrade goes on by its saved view.
func TestReleasedViewsOpenWhole(t *testing.T) {
	for _, role := range []string{"agent", "gateway"} {
		released.Each(t, "stored/"+role+"-view", func(t *testing.T, path string) {
			view, err := Restore(path)
			if err != nil {
				t.Fatal(err)
			}
			released.Means(t, filepath.Dir(path), role+"-snapshot", released.Values(view))
		})
	}
}
