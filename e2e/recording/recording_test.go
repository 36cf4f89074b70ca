package recording

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
)

const objects = `
nft 'table ip sally_test {
	counter seen {}
	set ranges { type ipv4_addr; flags interval; elements = { 10.0.0.0/24, 10.0.1.0/24, 10.0.9.0/24 }; }
	map ports { type ipv4_addr . inet_service : verdict; flags interval; elements = { 10.0.0.0/8 . 80-90 : goto last }; }
	chain last { tcp dport { 1, 2 } counter name seen; tcp option maxseg size set 1300; }
	chain first { type filter hook forward priority 3; ip saddr @ranges ip daddr . tcp dport vmap @ports; }
}'
nft 'table ip theirs { chain c {}; }'
ip link add link7 index 7 up type bridge
ip route add 10.1.0.0/16 dev link7 table 9 proto 83 mtu 1300
ip route add 10.2.0.0/16 dev link7 table 9
ip rule add fwmark 1 lookup 9 priority 5 protocol 83
`

func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func TestARecordingRestoresSallyportsObjects(t *testing.T) {
	netns.Test(t)
	dir := t.TempDir()
	t.Setenv(Variable, dir)
	recorded.Clear()
	take := func(script string) (tables, routings []record) {
		sh(t, script)
		must(t, Take(t.Name()))
		for _, r := range readRecording(t, dir) {
			if r.Table != nil {
				tables = append(tables, r)
			} else if r.Routing != nil {
				routings = append(routings, r)
			}
		}
		return tables, routings
	}
	tables, routings := take(objects)
	if len(tables) != 1 || len(routings) != 1 {
		t.Fatalf("%d tables and %d routings are recorded, want one of each", len(tables), len(routings))
	}
	for listing, load := range map[string]func(*testing.T) error{
		"nft list table ip sally_test":                        tables[0].Table.load,
		"ip route show table 9 proto 83; ip rule show pref 5": routings[0].Routing.load,
	} {
		want := sh(t, listing)
		t.Run(listing, func(t *testing.T) {
			must(t, load(t))
			if got := sh(t, listing); got != want {
				t.Errorf("loaded:\n%s\nrecorded:\n%s", got, want)
			}
		})
	}

	t.Run("a refusal is an error", func(t *testing.T) {
		broken := *tables[0].Table
		broken.Messages = slices.DeleteFunc(slices.Clone(broken.Messages), func(m message) bool { return m.Type == nftablesType|unix.NFT_MSG_NEWOBJ })
		if err := broken.load(t); err == nil || !strings.Contains(err.Error(), "a rule of chain last") {
			t.Errorf("a table without its counter loads with: %v", err)
		}
	})

	if tables, _ := take("nft add element ip sally_test ports { 11.0.0.0/8 . 1-2 : goto last }"); len(tables) != 1 {
		t.Error("another address makes a new record")
	}
	take("nft add rule ip sally_test last @th,800,8 1")
	if tables, _ := take("nft flush chain ip sally_test last; nft add rule ip sally_test last @th,808,8 1"); len(tables) != 3 {
		t.Error("another offset makes no new record")
	}
}
