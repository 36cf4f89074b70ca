//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cloudapi"
	"github.com/sallyport/sallyport/e2e/guide"
)

// awsCluster is what the guide assumes: a VPC with an internet gateway, and three nodes.
const awsCluster = `
VPC=$(aws ec2 create-vpc --cidr-block 10.1.0.0/16 --query Vpc.VpcId --output text)
aws ec2 attach-internet-gateway --vpc-id $VPC --internet-gateway-id $(aws ec2 create-internet-gateway --query InternetGateway.InternetGatewayId --output text)
NODES=$(aws ec2 create-subnet --vpc-id $VPC --cidr-block 10.1.1.0/24 --query Subnet.SubnetId --output text)
INSTANCES=$(aws ec2 run-instances --count 3 --subnet-id $NODES --image-id ami-12c6146b --query 'Instances[].InstanceId' --output text)
ANCHORS=10.1.255 PARTNER=203.0.113.0/24
`

// The mover runs in the account that the guide's commands have made, with the actions of the guide's policy.
func TestTheAWSGuide(t *testing.T) {
	api := cloudapi.StartAWS(t)
	url, variables := serve(t, api), ""
	admin := func(script string) string {
		t.Helper()
		out, err := api.Shell(t, url, variables+script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	page, err := os.ReadFile("../../docs/networks/aws.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks, err := guide.Blocks(string(page))
	if err != nil {
		t.Fatal(err)
	}
	script := awsCluster
	for _, b := range blocks {
		if b.Host == "" && b.File == "" {
			script += b.Commands
		}
	}
	out := admin(script + "aws iam get-role-policy --role-name sallyport-gateway --policy-name move-vip; declare -p VPC NODES VIP TABLE GROUP IGW eni subnet")
	variables = strings.Join(regexp.MustCompile(`(?m)^declare .*$`).FindAllString(out, -1), "\n") + "\n"
	api.Allowed = regexp.MustCompile(`ec2:[A-Z]\w+`).FindAllString(out, -1)

	gateway := host{t, cloudapi.AWSEnviron(url, cloudapi.AWSGateway)}.with("VIP=" + admin("echo $VIP"))
	hostAt := func(anchor, motos string) host {
		name, mac := "a"+anchor, fmt.Sprintf("02:00:00:00:00:%02x", len(api.MACs))
		api.MACs[motos] = mac
		if out, err := exec.Command("ip", "link", "add", name, "address", mac, "type", "veth").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return gateway.with("VIP_SOURCE="+anchor, "VIP_INTERFACE="+name)
	}
	var nodes []host
	for _, m := range regexp.MustCompile(`(?m)^i-\w+\t(\S+)\t(\S+)$`).FindAllStringSubmatch(out, -1) {
		nodes = append(nodes, hostAt(m[1], m[2]))
	}
	if len(nodes) != 3 {
		t.Fatalf("the guide lists %d anchors:\n%s", len(nodes), out)
	}
	n1, n2, n3 := nodes[0], nodes[1], nodes[2]

	n1.expect("aws check", 3, "")
	n1.expect("aws move", 0, "")
	n1.expect("aws check", 0, "")
	n1.expect("aws move", 0, "")
	n2.expect("aws check", 3, "")
	n2.expect("aws move", 0, "")
	n2.expect("aws check", 0, "")
	n1.expect("aws check", 3, "")
	if moves := slices.DeleteFunc(slices.Clone(api.Calls), func(c string) bool { return c != "AssociateAddress" }); len(moves) != 2 {
		t.Errorf("calls %v, want two moves", api.Calls)
	}

	all := api.Allowed
	for _, action := range all { // the policy has no more than is needed, and a standby notices each missing action
		api.Allowed = slices.DeleteFunc(slices.Clone(all), func(a string) bool { return a == action })
		n3.expect("aws check", 1, action+" is not permitted")
	}
	api.Allowed, api.Throttled, api.Calls = all, true, nil
	if n3.expect("aws move", 1, "RequestLimitExceeded"); len(api.Calls) != 1 {
		t.Errorf("a throttled call is repeated: %v", api.Calls)
	}
	api.Throttled = false
	n3.with("AWS_ACCESS_KEY_ID=OTHER").expect("aws check", 1, "check the credentials")
	n3.with("VIP=198.51.100.99").expect("aws check", 1, "not an Elastic IP")
	n3.with("VIP_SOURCE=10.1.255.10").expect("aws move", 1, "no network interface") // another host's, as in a VPC with the same CIDR

	primary := strings.Fields(admin(`aws ec2 describe-network-interfaces --filters Name=subnet-id,Values=$NODES --query 'NetworkInterfaces[0].[PrivateIpAddress,MacAddress]' --output text`))
	hostAt(primary[0], primary[1]).expect("aws move", 78, "the instance's primary address")

	// Each fault is one that the mover looks for before the previous ones.
	admin(`aws ec2 revoke-security-group-ingress --group-id $GROUP --protocol tcp --port 1024-65535 --cidr 203.0.113.0/24`)
	n3.expect("aws check", 1, "would drop partners' packets after a failover")
	n3.expect("aws --skip-firewall-check check", 3, "")
	n2.expect("aws check", 0, "")
	for _, fault := range []struct{ script, says string }{
		{`aws ec2 delete-route --route-table-id $TABLE --destination-cidr-block 0.0.0.0/0`, "does not send 0.0.0.0/0 to an internet gateway"},
		{`aws ec2 create-route --route-table-id $TABLE --destination-cidr-block 0.0.0.0/0 --gateway-id $IGW
		  aws ec2 create-route --route-table-id $TABLE --destination-cidr-block 172.16.0.0/12 --network-interface-id $eni
		  aws ec2 create-route --route-table-id $TABLE --destination-cidr-block 198.18.0.0/15 --network-interface-id $eni`, "sends 198.18.0.0/15 to eni-"},
		{`aws ec2 delete-route --route-table-id $TABLE --destination-cidr-block 198.18.0.0/15
		  aws ec2 create-route --route-table-id $TABLE --destination-cidr-block 203.0.113.0/24 \
		    --nat-gateway-id $(aws ec2 create-nat-gateway --subnet-id $NODES --query NatGateway.NatGatewayId --output text)`, "sends 203.0.113.0/24 to nat-"},
		{`aws ec2 create-tags --resources $eni --tags Key=node.k8s.amazonaws.com/instance_id,Value=i-1 Key=node.k8s.amazonaws.com/no_manage,Value=false`, "the VPC CNI manages"},
		{`aws ec2 associate-address --network-interface-id $eni --allocation-id $(aws ec2 allocate-address --query AllocationId --output text)`, "has the public address"},
	} {
		admin(fault.script)
		n3.expect("aws check", 78, fault.says)
		n3.expect("aws move", 78, fault.says)
	}
}
