package nft

import (
	"fmt"
	"os/exec"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestAddressesThatDockerShields(t *testing.T) {
	netns.Test(t)
	const rules = `
		raw() { iptables-nft -t raw -A PREROUTING "$@"; }
		raw -d 10.0.0.1 -i sally0 -j ACCEPT
		raw -d 10.0.0.1 ! -i egress0 -j DROP
		raw -d 10.0.0.2 -i wg0 -j ACCEPT
		raw -d 10.0.0.2 ! -i egress0 -j DROP
		raw -d 10.0.0.3 ! -i egress0 -p tcp --dport 80 -j DROP
		raw -s 10.0.0.4 ! -i egress0 -j DROP
		raw -d 10.0.0.5 ! -i sally0 -j DROP
		raw -i sally0 -j ACCEPT
		raw -d 10.0.0.6 ! -i egress0 -j DROP
		iptables-nft -A FORWARD -d 10.0.0.7 ! -i egress0 -j DROP
		nft 'table ip6 docker-bridges { chain raw-PREROUTING { type filter hook prerouting priority raw;
			ip6 daddr fd00::1 iifname != { egress0, sally0 } counter drop;
			ip6 daddr fd00::2 iifname != egress0 counter drop; }; }'`
	if out, err := exec.Command("sh", "-ec", rules).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if got, err := BlockedAddrs("sally0"); err != nil || fmt.Sprint(got) != "map[10.0.0.2:true fd00::2:true]" {
		t.Errorf("want 10.0.0.2 and fd00::2, got %v: %v", got, err)
	}
}
