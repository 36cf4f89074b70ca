package aws

import (
	"encoding/xml"
	"fmt"
	"testing"

	"github.com/sallyport/sallyport/vip"
)

func TestOnlyRoutesToPartnersAreJudged(t *testing.T) {
	const (
		cidr = "destinationCidrBlock"
		list = "destinationPrefixListId"
	)
	item := func(kind, destination, target, id string) string {
		return fmt.Sprintf("<item><%s>%s</%[1]s><%[3]s>%s</%[3]s></item>", kind, destination, target, id)
	}
	for more, want := range map[string]error{
		item(cidr, "100.64.0.0/10", "transitGatewayId", "tgw-1"):                  nil,
		item(cidr, "169.254.8.0/24", "networkInterfaceId", "eni-1"):               nil,
		item(cidr, "172.16.0.0/12", "natGatewayId", "nat-1"):                      nil,
		item(cidr, "10.0.0.0/8", "coreNetworkArn", "arn"):                         nil,
		item(cidr, "198.19.0.0/16", "gatewayId", "local"):                         nil,
		item(list, "pl-1", "gatewayId", "vpce-1"):                                 nil,
		item(list, "pl-1", "transitGatewayId", "tgw-1"):                           nil,
		item("destinationIpv6CidrBlock", "64:ff9b::/96", "natGatewayId", "nat-1"): nil,
		item(cidr, "203.0.113.0/24", "coreNetworkArn", "arn"):                     vip.Warning{},
		item(cidr, "203.0.113.0/24", "gatewayId", "vgw-1"):                        vip.Warning{},
		item(cidr, "203.0.113.0/24", "natGatewayId", "nat-1"):                     vip.UnsafeError{},
		item(cidr, "100.128.0.0/10", "transitGatewayId", "tgw-1"):                 vip.UnsafeError{},
		item(list, "pl-1", "natGatewayId", "nat-1"):                               vip.UnsafeError{},
	} {
		var table routeTable
		text := "<item><routeSet>" + more + item(cidr, "0.0.0.0/0", "gatewayId", "igw-1") + "</routeSet></item>"
		if err := xml.Unmarshal([]byte(text), &table); err != nil {
			t.Fatal(err)
		}
		if err := table.check("subnet-1"); fmt.Sprintf("%T", err) != fmt.Sprintf("%T", want) {
			t.Errorf("%s: got %T (%[2]v), want %T", more, err, want)
		}
	}
}
