// Command digitalocean is an example of a mover. It assigns a Reserved IP to the Droplet that has the node's name.
// It uses only the standard library, and builds to a static program, which runs in the gateway's image.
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
	"strings"
)

// The exit statuses of the mover's contract.
const ok, failed, elsewhere, unsafe = 0, 1, 3, 78

func main() {
	status, err := run(os.Args[len(os.Args)-1], os.Getenv("VIP"), os.Getenv("VIP_SOURCE"), os.Getenv("VIP_NODE"))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(status)
}

func run(verb, vip, source, node string) (int, error) {
	if verb != "check" && verb != "move" || vip == "" || node == "" {
		return failed, errors.New("set VIP, VIP_SOURCE and VIP_NODE, and give check or move")
	}
	if source == vip {
		return unsafe, errors.New("DigitalOcean maps a Reserved IP to the Droplet's anchor IP: add anchor=CIDR to the VIP")
	}
	type droplet struct{ ID int64 }
	var named struct{ Droplets []droplet }
	if err := call(http.MethodGet, "/v2/droplets?name="+url.QueryEscape(node), nil, &named); err != nil {
		return failed, err
	}
	if len(named.Droplets) != 1 {
		return failed, fmt.Errorf("%d Droplets are named %s: give the Droplet and the node the same, unique name", len(named.Droplets), node)
	}
	var found struct {
		ReservedIP struct{ Droplet droplet } `json:"reserved_ip"`
	}
	if err := call(http.MethodGet, "/v2/reserved_ips/"+vip, nil, &found); err != nil {
		return failed, err
	}
	self := named.Droplets[0]
	switch {
	case found.ReservedIP.Droplet == self:
		return ok, nil
	case verb == "check":
		return elsewhere, nil
	}
	// Do not unassign first, wait or retry. The gateway checks the result, and repeats the move if necessary.
	if err := call(http.MethodPost, "/v2/reserved_ips/"+vip+"/actions", fmt.Appendf(nil, `{"type":"assign","droplet_id":%d}`, self.ID), new(any)); err != nil {
		return failed, err
	}
	return ok, nil
}

func call(method, path string, body []byte, result any) error {
	req, err := http.NewRequest(method, cmp.Or(os.Getenv("DIGITALOCEAN_ENDPOINT"), "https://api.digitalocean.com")+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(os.Getenv("DIGITALOCEAN_TOKEN")))
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	response := json.NewDecoder(io.LimitReader(resp.Body, 1<<20))
	if resp.StatusCode/100 != 2 {
		var refusal struct{ Message string }
		_ = response.Decode(&refusal) // the status alone is enough
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, refusal.Message)
	}
	return response.Decode(result)
}
