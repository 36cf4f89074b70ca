// Command digitalocean is an example of a mover: a program that a gateway runs to move a VIP through a cloud's API
// (docs/networks/cloud.md). It assigns a Reserved IP to the Droplet that has the node's name. It uses only the standard
// library, and builds to a static program, which runs in the gateway's image.
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// The exit statuses that the gateway expects. ok means that the cloud delivers the VIP to this host (check), or has accepted
// the request (move). elsewhere means that it delivers the VIP to another host, or to none. unsafe means that this host's
// packets could leave with another address, so the gateway must not hold the VIP.
const ok, failed, elsewhere, unsafe = 0, 1, 3, 78

var errAPI = errors.New("cannot read from the API")

func main() {
	status, err := run(os.Args[len(os.Args)-1], os.Getenv("VIP"), os.Getenv("VIP_SOURCE"), os.Getenv("VIP_NODE"))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(status)
}

// run carries out the verb, check or move, and returns the exit status. source is the address that the gateway SNATs to. It
// must be the Droplet's anchor IP, the private address that DigitalOcean maps to a Reserved IP.
func run(verb, vip, source, node string) (int, error) {
	if verb != "check" && verb != "move" || vip == "" || node == "" {
		return failed, errors.New("set VIP, VIP_SOURCE and VIP_NODE, and give check or move")
	}
	if source == vip {
		return unsafe, errors.New("DigitalOcean maps a Reserved IP to the Droplet's anchor IP: add anchor=CIDR to the VIP")
	}
	// The Droplet's ID from the last check lets a failover succeed while the API's reads fail.
	file := ""
	if dir := os.Getenv("VIP_STATE_DIR"); dir != "" {
		file = filepath.Join(dir, "droplet-"+node)
	}
	saved, _ := os.ReadFile(file)
	id, status, err := lookUp(vip, node)
	switch {
	case status == unsafe:
		_ = os.Remove(file)
	case verb == "check" && err == nil:
		_ = os.WriteFile(file, fmt.Append(nil, id), 0o600)
	case verb == "move" && errors.Is(err, errAPI):
		if savedID, parseErr := strconv.ParseInt(string(saved), 10, 64); parseErr == nil {
			return assign(vip, savedID)
		}
	case verb == "move" && status == elsewhere:
		return assign(vip, id)
	}
	return status, err
}

// lookUp returns the ID of the node's Droplet, and the exit status for the verb check.
func lookUp(vip, node string) (id int64, status int, err error) {
	type droplet struct{ ID int64 }
	var named struct{ Droplets []droplet }
	if err := call(http.MethodGet, "/v2/droplets?name="+url.QueryEscape(node), nil, &named); err != nil {
		return 0, failed, fmt.Errorf("%w: %w", errAPI, err)
	}
	if len(named.Droplets) != 1 {
		return 0, failed, fmt.Errorf("%d Droplets are named %s: give the Droplet and the node the same, unique name", len(named.Droplets), node)
	}
	self, found, here := named.Droplets[0], false, false
	for page, more := 1, true; more; page++ {
		var list struct {
			ReservedIPs []struct {
				IP      string
				Droplet droplet
			} `json:"reserved_ips"`
			Links struct{ Pages struct{ Next string } }
		}
		if err := call(http.MethodGet, fmt.Sprint("/v2/reserved_ips?per_page=200&page=", page), nil, &list); err != nil {
			return 0, failed, fmt.Errorf("%w: %w", errAPI, err)
		}
		for _, r := range list.ReservedIPs {
			if r.IP == vip {
				found, here = true, r.Droplet == self
			} else if r.Droplet == self {
				// A Droplet has only one anchor IP, so its packets would leave with this other Reserved IP.
				return 0, unsafe, fmt.Errorf("the Droplet %s has the Reserved IP %s, which partners would see: unassign that address", node, r.IP)
			}
		}
		more = list.Links.Pages.Next != ""
	}
	switch {
	case !found:
		return 0, failed, fmt.Errorf("the team has no Reserved IP %s: correct the VIP, or use a token of the address's team", vip)
	case here:
		return self.ID, ok, nil
	}
	return self.ID, elsewhere, nil
}

// assign asks for the Reserved IP to be assigned to the Droplet. It does not unassign the address first, wait or retry. The
// gateway checks the result, and repeats the move if necessary.
func assign(vip string, id int64) (int, error) {
	if err := call(http.MethodPost, "/v2/reserved_ips/"+vip+"/actions", fmt.Appendf(nil, `{"type":"assign","droplet_id":%d}`, id), new(any)); err != nil {
		return failed, err
	}
	return ok, nil
}

func call(method, path string, body []byte, result any) error {
	req, err := http.NewRequest(method, cmp.Or(os.Getenv("DIGITALOCEAN_ENDPOINT"), "https://api.digitalocean.com")+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.Trim(os.Getenv("DIGITALOCEAN_TOKEN"), "\ufeff \t\r\n"))
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	response := json.NewDecoder(io.LimitReader(resp.Body, 8<<20))
	if resp.StatusCode/100 != 2 {
		var refusal struct{ Message string }
		_ = response.Decode(&refusal) // the status alone is enough
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, refusal.Message)
	}
	return response.Decode(result)
}
