package allowlist_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/e2e/released"
)

// A partner's firewall that boots while the cluster is away goes by it.
func TestReleasedAllowlistsOpenWhole(t *testing.T) {
	for _, name := range []string{"stored/allowlist-of-nft", "stored/allowlist-of-ipset"} {
		released.Each(t, name, func(t *testing.T, path string) {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			list, err := allowlist.DecodeWithChecksum(text)
			if err != nil {
				t.Fatal(err)
			}
			_, before, _ := bytes.Cut(text, []byte("\n"))
			released.Whole(t, before, allowlist.Encode(list))
		})
	}
}
