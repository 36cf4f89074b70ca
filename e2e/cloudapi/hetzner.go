// Package cloudapi has stand-ins for the APIs of clouds, against which the movers are tested. They are HTTP handlers,
// which a test serves in a network namespace. All credentials are made up.
package cloudapi

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"

	"github.com/hetznercloud/hcloud-go/v2/hcloud/schema"
)

// The tokens that Hetzner accepts.
const (
	HetznerToken    = "made-up-token-that-may-write"
	HetznerReadOnly = "made-up-token-that-may-read"
)

// Hetzner is a project in Hetzner Cloud. An assignment locks the address and the server until Finish is called.
type Hetzner struct {
	sync.Mutex
	Servers   []schema.Server
	Addresses []schema.FloatingIP
	Firewalls []schema.Firewall
	// Remaining is what is left of the rate limit. Each request takes one.
	Remaining int
	// Outage makes all requests fail with this HTTP status; 0: none do.
	Outage int
	// FailAction makes the next assignment end with an error.
	FailAction bool
	// Assigned is called in a goroutine of its own when an assignment starts. It may be nil.
	Assigned func(vip netip.Addr, server int64)
	// Writes lists the requests that were accepted and could change something.
	Writes []string

	running map[int]int64 // the server of each locked address
}

// NewHetzner returns a project with the servers n1 to n3, whose IDs are 1 to 3. The VIPs are on the second page of its
// Floating IPs, and are not assigned.
func NewHetzner(vips ...netip.Addr) *Hetzner {
	h, zone := &Hetzner{Remaining: 3600, running: map[int]int64{}}, schema.Location{NetworkZone: "eu-central"}
	for id := int64(1); id <= 3; id++ {
		s := schema.Server{ID: id, Name: fmt.Sprint("n", id), Location: zone}
		s.PublicNet.IPv4.IP, s.PublicNet.IPv6.IP = fmt.Sprint("198.19.0.", id), fmt.Sprintf("2001:db8:%d::/64", id)
		h.Servers = append(h.Servers, s)
	}
	var all []netip.Addr
	for i := range byte(60) {
		all = append(all, netip.AddrFrom4([4]byte{198, 18, 0, i}))
	}
	for i, addr := range append(all, vips...) {
		f := schema.FloatingIP{ID: int64(i), IP: addr.String(), Type: "ipv4", HomeLocation: zone}
		if addr.Is6() {
			f.IP, f.Type = netip.PrefixFrom(addr, 64).Masked().String(), "ipv6"
		}
		h.Addresses = append(h.Addresses, f)
	}
	return h
}

// Finish ends all running assignments.
func (h *Hetzner) Finish() {
	h.Lock()
	defer h.Unlock()
	for i, server := range h.running {
		h.Addresses[i].Server = &server
	}
	clear(h.running)
}

func (h *Hetzner) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.Lock()
	defer h.Unlock()
	w.Header().Set("Content-Type", "application/json")
	h.Remaining--
	w.Header().Set("RateLimit-Limit", "3600")
	w.Header().Set("RateLimit-Remaining", strconv.Itoa(max(0, h.Remaining)))
	switch token := r.Header.Get("Authorization"); {
	case h.Outage != 0:
		w.Header().Set("Content-Type", "text/html")
		w.WriteHeader(h.Outage)
	case token != "Bearer "+HetznerToken && token != "Bearer "+HetznerReadOnly:
		refuse(w, http.StatusUnauthorized, "unauthorized")
	case h.Remaining < 0:
		refuse(w, http.StatusTooManyRequests, "rate_limit_exceeded")
	case r.Method != http.MethodGet && token != "Bearer "+HetznerToken:
		refuse(w, http.StatusForbidden, "forbidden")
	default:
		mux := http.NewServeMux()
		mux.HandleFunc("GET /servers", func(w http.ResponseWriter, r *http.Request) {
			page(w, r, "servers", slices.DeleteFunc(slices.Clone(h.Servers), func(s schema.Server) bool { return s.Name != r.FormValue("name") }))
		})
		mux.HandleFunc("GET /floating_ips", func(w http.ResponseWriter, r *http.Request) { page(w, r, "floating_ips", h.Addresses) })
		mux.HandleFunc("GET /firewalls", func(w http.ResponseWriter, r *http.Request) { page(w, r, "firewalls", h.Firewalls) })
		mux.HandleFunc("PUT /floating_ips/{id}", h.write)
		mux.HandleFunc("POST /floating_ips/{id}/actions/assign", h.write)
		mux.ServeHTTP(w, r)
	}
}

func (h *Hetzner) write(w http.ResponseWriter, r *http.Request) {
	i, _ := strconv.Atoi(r.PathValue("id"))
	body, _ := io.ReadAll(r.Body)
	var to schema.FloatingIPActionAssignRequest
	_, locked := h.running[i]
	if i >= len(h.Addresses) || json.Unmarshal(body, &to) != nil {
		refuse(w, http.StatusBadRequest, "invalid_input")
		return
	}
	for _, server := range h.running {
		locked = locked || server == to.Server
	}
	if locked {
		refuse(w, http.StatusLocked, "locked")
		return
	}
	h.Writes = append(h.Writes, fmt.Sprintf("%s %s %s", r.Method, h.Addresses[i].IP, body))
	if r.Method == http.MethodPut {
		_ = json.NewEncoder(w).Encode(schema.FloatingIPUpdateResponse{FloatingIP: h.Addresses[i]})
		return
	}
	action := schema.Action{ID: 1, Status: "running", Command: "assign_floating_ip"}
	if h.FailAction {
		h.FailAction, action.Status, action.Error = false, "error", &schema.ActionError{Code: "action_failed", Message: "Action failed"}
	} else if h.running[i] = to.Server; h.Assigned != nil {
		vip, _ := netip.ParseAddr(h.Addresses[i].IP)
		go h.Assigned(vip, to.Server)
	}
	w.WriteHeader(http.StatusCreated)
	_ = json.NewEncoder(w).Encode(schema.FloatingIPActionAssignResponse{Action: action})
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(schema.ErrorResponse{Error: schema.Error{Code: code, Message: http.StatusText(status)}})
}

// page writes one page of a list: 25 items by default, and 50 at most.
func page[T any](w http.ResponseWriter, r *http.Request, key string, all []T) {
	at := schema.MetaPagination{Page: 1, PerPage: 25, TotalEntries: len(all)}
	if n, err := strconv.Atoi(r.FormValue("page")); err == nil {
		at.Page = max(1, n)
	}
	if n, err := strconv.Atoi(r.FormValue("per_page")); err == nil {
		at.PerPage = min(n, 50)
	}
	end := min(at.Page*at.PerPage, len(all))
	if end < len(all) {
		at.NextPage = at.Page + 1
	}
	_ = json.NewEncoder(w).Encode(map[string]any{key: all[min(end, (at.Page-1)*at.PerPage):end], "meta": schema.Meta{Pagination: &at}})
}
