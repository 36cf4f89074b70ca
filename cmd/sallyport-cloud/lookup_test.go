//go:build linux

package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/sallyport/sallyport/e2e/cloudapi"
)

// ec2 is an account with one Elastic IP and the anchor 10.1.255.10 on lo.
type ec2 struct {
	sync.Mutex
	throttled string // actions
	routes    string // besides the default route
	at        string // the interface that has the Elastic IP
}

func (e *ec2) change(do func()) {
	e.Lock()
	defer e.Unlock()
	do()
}

func (e *ec2) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	e.Lock()
	defer e.Unlock()
	refuse := func(code string) {
		http.Error(w, "<Response><Errors><Error><Code>"+code+"</Code></Error></Errors></Response>", http.StatusBadRequest)
	}
	action := r.FormValue("Action")
	switch {
	case strings.Contains(e.throttled, action):
		refuse("RequestLimitExceeded")
		return
	case r.FormValue("DryRun") != "":
		refuse("DryRunOperation")
		return
	case action == "AssociateAddress" && r.FormValue("AllocationId") == "eipalloc-1":
		e.at = r.FormValue("NetworkInterfaceId")
	}
	fmt.Fprintf(w, `<%sResponse>
		<networkInterfaceSet><item><networkInterfaceId>eni-1</networkInterfaceId><subnetId>subnet-1</subnetId></item></networkInterfaceSet>
		<routeTableSet><item><associationSet><item><subnetId>subnet-1</subnetId></item></associationSet>
		  <routeSet><item><destinationCidrBlock>0.0.0.0/0</destinationCidrBlock><gatewayId>igw-1</gatewayId></item>%s</routeSet></item></routeTableSet>
		<addressesSet><item><allocationId>eipalloc-1</allocationId>
		  <networkInterfaceId>%s</networkInterfaceId><privateIpAddress>10.1.255.10</privateIpAddress></item></addressesSet>
		</%[1]sResponse>`, action, e.routes, e.at)
}

func awsHost(t *testing.T, api *ec2) host {
	return host{t, cloudapi.AWSEnviron(serve(t, api), cloudapi.AWSGateway)}.with("VIP=198.51.100.10", "VIP_SOURCE=10.1.255.10", "VIP_INTERFACE=lo")
}

func TestAWSMovesAlthoughReadsAreThrottled(t *testing.T) {
	const check, throttled = "aws --skip-firewall-check check", "RequestLimitExceeded"
	api, dir := &ec2{throttled: "DescribeNetworkInterfaces"}, t.TempDir()
	h := awsHost(t, api).with("VIP_STATE_DIR=" + dir)
	h.expect("aws move", 1, throttled) // no check has passed
	for actions, holdersCheck := range map[string]int{"DescribeNetworkInterfaces": 0, "DescribeRouteTables": 0, "DescribeAddresses DescribeNetworkInterfaces": 1} {
		api.change(func() { api.throttled, api.at = "", "eni-2" })
		h.expect(check, 3, "")
		api.change(func() { api.throttled = actions })
		h.expect(check, 1, throttled)
		h.with("VIP_SOURCE=10.1.255.11").expect("aws move", 1, throttled)
		h.expect("aws move", 0, "warning: using the IDs of the last check")
		h.expect(check, holdersCheck, throttled)
		if api.change(func() { api.throttled = "" }); api.at != "eni-1" {
			t.Errorf("%s: the Elastic IP is at %s", actions, api.at)
		}
	}

	// The reads that succeed still count, and an unsafe route ends the trust in the last check.
	api.change(func() {
		api.throttled = "DescribeNetworkInterfaces"
		api.routes = "<item><destinationCidrBlock>203.0.113.0/24</destinationCidrBlock><natGatewayId>nat-1</natGatewayId></item>"
	})
	h.expect("aws move", 78, "nat-1")
	api.change(func() { api.throttled = "DescribeRouteTables" })
	h.expect("aws move", 1, throttled)

	api.change(func() { api.throttled, api.routes = "", "" })
	h.expect(check, 0, "")
	files, _ := filepath.Glob(filepath.Join(dir, "*"))
	if len(files) != 1 || os.WriteFile(files[0], []byte(`{"interface":"eni-1"}`), 0o600) != nil {
		t.Fatalf("files: %v", files)
	}
	api.change(func() { api.throttled = "DescribeAddresses" })
	h.expect("aws move", 1, throttled)
	api.change(func() { api.throttled = "" })
	h.with("VIP_STATE_DIR="+files[0]).expect(check, 0, "warning: a failover will need the API's reads")
}

func TestHetznerMovesAlthoughReadsFailOrHang(t *testing.T) {
	api := cloudapi.NewHetzner(floating, floating6)
	url := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, fault, _ := strings.Cut(r.URL.Path, "/")
		fault, path, _ := strings.Cut(fault, "/")
		r.URL.Path = "/" + path
		switch {
		case r.Method != http.MethodGet || fault == "well":
			api.ServeHTTP(w, r)
		case fault == "hangs":
			<-r.Context().Done()
		default:
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	for fault, vip := range map[string]string{"fails": floating.String(), "hangs": floating6.String()} {
		h := hetznerHost(t, url+"/well", "n2").with("VIP="+vip, "VIP_STATE_DIR="+t.TempDir())
		h.expect("hetzner check", 3, "")
		h.with("HCLOUD_ENDPOINT="+url+"/"+fault).expect("hetzner move", 0, "warning: using the IDs of the last check")
		api.Finish()
		h.expect("hetzner check", 0, "")
	}
}

func TestAWSVariablesMayComeFromFiles(t *testing.T) {
	h := awsHost(t, &ec2{at: "eni-1"})
	for i := range h.environ {
		if name, value, _ := strings.Cut(h.environ[i], "="); strings.HasPrefix(name, "AWS_") {
			h.environ[i] = name + "=\ufeff" + value + "\r\n"
		}
	}
	h.with("AWS_SESSION_TOKEN=made-up\n").expect("aws check", 0, "")
}
