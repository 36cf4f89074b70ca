package e2e

import (
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/sallyport/sallyport/e2e/chromium"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
)

var update = flag.Bool("update", false, "draw the pictures in docs/ anew")

// hostile is markup in a message that the page shows: the field of a route that is none.
const hostile = `<img src=x onerror=document.title=1>`

// A person who has the page open sees a failover happen, without loading it again, and
// afterwards how long nobody held the VIP.
func TestThePageShowsAFailoverLive(t *testing.T) {
	t.Parallel()
	timing := election.ForTests // one failover happens, whatever else the machine does
	if *update {
		// The pictures show the timing, and the version: set SALLYPORT_BIN to a binary from make build.
		timing = election.Default
	}
	w := newWorld(t, lab.Options{IPv4Only: true, GatewayArgs: []string{"--timing", timing}})
	w.must(w.Manifests.WriteRoute("kyc", "vip: 192.0.2.99\nnamespaceSelector: {}\ndestinations:\n- cidr: 203.0.113.7/32\n"))
	w.must(w.Manifests.WriteRoute("strange", "vip: \""+hostile+"\"\nnamespaceSelector: {}\ndestinations:\n- cidr: 203.0.113.8/32\n"))
	w.must(w.StartAll())
	w.awaitReady()
	if w.holder() == 1 { // its gateway shows the page and lives on
		w.must(w.gateway(1).Stop())
		w.awaitHolder(2, 3)
		w.restartGateway(1)
	}
	holder := w.holder()
	traffic := w.startTraffic(1)
	p := w.page("n1", "http://"+lab.GatewayHTTP+"/") // it is on loopback
	w.must(p.Resize(1100, 900))
	w.must(p.Dark(false))
	name := lab.NodeName(holder)
	w.must(p.Await(fmt.Sprintf(`document.querySelector("[data-vip='192.0.2.10'] .holder").textContent === "%s"`, name)))
	w.must(p.Await(`[...document.querySelectorAll(".problem")].some(p => p.textContent.includes("192.0.2.99"))`))
	w.must(p.Await(`[...document.querySelectorAll(".problem")].some(p => p.textContent.includes("<img src=x"))`))
	w.must(p.Await(`[...document.querySelectorAll("#routes tbody tr")].some(r => /^payments.*[1-9][0-9,]* of [0-9,]+ source ports to 203[.]0[.]113[.]5:/.test(r.textContent))`))
	w.must(p.Await(`(r => r && r.querySelector("[data-name=Pods]").textContent === "3" && /^[1-9]/.test(r.querySelector("[data-name=Connections]").textContent))(
		[...document.querySelectorAll("#routes tbody tr")].find(r => r.textContent.startsWith("payments")))`))
	w.must(p.Await(fmt.Sprintf(`[...document.querySelectorAll("#nodes .chips span")].map(s => s.textContent).sort().join() === "%s"`, "n1 (this gateway): 1 pod,n2: 1 pod,n3: 1 pod")))
	w.must(p.Eval(`window.loaded = "once"`, nil))
	// By default it is for its own host.
	if code, _, err := w.Fetch(t.Context(), "n2", fmt.Sprintf("http://%s:9871/", w.NodeIP(1))); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("from n2: %d %v, want a connection refused", code, err)
	}

	w.must(w.gateway(holder).Kill())
	successor := w.awaitHolder(others([]int{1, 2, 3}, holder)...)
	w.must(p.Await(fmt.Sprintf(`document.querySelector("[data-vip='192.0.2.10'] .holder").textContent === "%s"`, lab.NodeName(successor))))
	w.must(p.Await(`document.querySelector("[data-vip='192.0.2.10'] ol").textContent.includes("the holder's heartbeats stopped")`))
	var seen struct {
		Loaded, Title string
		Gaps, Images  int
		GapWidth      float64
		Order         []string
	}
	w.must(p.Eval(`({Loaded: window.loaded, Title: document.title, Images: document.images.length,
		Gaps: document.querySelectorAll(".bar .gap").length,
		GapWidth: [...document.querySelectorAll(".bar .gap")].pop().getBoundingClientRect().width,
		Order: [...document.querySelectorAll("[data-vip='192.0.2.10'] ol li")].slice(0, 3).map(l => l.className.includes("gap") ? "gap" : l.children[1].textContent)})`, &seen))
	if seen.Loaded != "once" || seen.Images != 0 || !strings.Contains(seen.Title, "Sallyport, n1") {
		t.Errorf("seen %+v: the page was loaded anew, or took a message for markup", seen)
	}
	if want := fmt.Sprint([]string{lab.NodeName(successor), "gap", name}); seen.Gaps == 0 || seen.GapWidth < 3 || fmt.Sprint(seen.Order) != want {
		t.Errorf("%d gaps, the last %v pixels wide, and %v, want %s", seen.Gaps, seen.GapWidth, seen.Order, want)
	}

	w.must(w.Manifests.Remove("EgressRoute", "", "strange"))
	w.must(p.Await(`[...document.querySelectorAll(".problem")].filter(p => p.textContent.includes("EgressRoute")).length === 1`))
	w.must(w.Manifests.Remove("EgressRoute", "", "kyc"))
	w.restartGateway(holder)
	w.must(p.Await(`document.querySelector("[data-vip='192.0.2.10']").textContent.includes("3 of 3 gateways reach each other")`))
	if successor != 1 {
		w.must(p.Await(`document.querySelector("[data-vip='192.0.2.10']").textContent.includes("this gateway is in sync")`))
		_, err := w.handOver(successor, "--to", "n1")
		w.must(err)
	}
	// The pictures show a healthy holder with traffic.
	w.must(p.Await(`[...document.querySelectorAll(".standby.good")].filter(s => / in sync, lag [0-9]+ ms$/.test(s.textContent)).length === 2`))
	w.must(p.Await(`/^[1-9].* [kM]?B$/.test([...document.querySelectorAll("#routes tbody tr")].find(r => r.textContent.startsWith("payments")).querySelector("[data-name=Bytes]").textContent)`))
	w.must(p.Await(`document.querySelectorAll(".problem").length === 0`))
	w.must(p.Eval(`(() => { const s = document.getElementById("span"); s.value = "300"; s.dispatchEvent(new Event("change")) })()`, nil))
	picture(t, p, "page-light.png")
	w.must(p.Dark(true))
	picture(t, p, "page-dark.png")
	if err := p.Legible(); err != nil {
		t.Error(err)
	}
	picture(t, p, "page-phone.png")
	if said := p.Complaints(); len(said) > 0 {
		t.Errorf("the browser complains: %s", said)
	}

	for _, j := range []int{2, 3} {
		w.must(w.gateway(j).Kill())
	}
	w.must(p.Await(`[...document.querySelectorAll(".problem")].some(p => /VIP 192.0.2.10.*has no holder and no quorum/.test(p.textContent))`))
	for _, j := range []int{2, 3} {
		w.restartGateway(j)
	}

	w.must(w.gateway(1).Kill()) // the page's own
	w.must(p.Await(`document.getElementById("link").textContent.startsWith("not connected since")`))
	w.restartGateway(1)
	w.must(p.Await(`document.getElementById("link").textContent === "live"`))
	for _, e := range traffic.echo {
		e.Stop()
	}
}

// page shows a page to a browser on a node.
func (w *world) page(node, url string) *chromium.Page {
	w.t.Helper()
	ns, err := w.Namespace(node)
	w.must(err)
	return chromium.Open(w.t, ns.Command, url)
}

// picture keeps what the page looks like.
func picture(t *testing.T, p *chromium.Page, name string) {
	t.Helper()
	shot, err := p.Screenshot()
	if err != nil {
		t.Fatal(err)
	}
	keep(t, shot, name)
}

// keep writes a picture into docs/, where that is wanted.
func keep(t *testing.T, shot []byte, name string) {
	t.Helper()
	if len(shot) < 10_000 {
		t.Errorf("%s has %d bytes: it is empty", name, len(shot))
	}
	if !*update {
		return
	}
	dir := filepath.Join("..", "docs", "images")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, name), shot, 0o644); err != nil {
		t.Fatal(err)
	}
}

// Whoever is not on the gateway's host gets the page with the token only, and types it in.
func TestThePageTakesATokenFromElsewhere(t *testing.T) {
	t.Parallel()
	repeats(t, "./host/server TestWhoSeesWhat")
	const token = "correct-horse-battery-staple"
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: []string{"--http", "0.0.0.0:9871", "--http-token-file", file}})
	w.must(w.StartAll())
	w.awaitReady()
	url := "http://" + netip.AddrPortFrom(w.NodeIP(1), 9871).String()
	for path, want := range map[string]int{"/": 200, "/events": 401, "/status": 401, "/doctor": 401, "/trace": 401, "/metrics": 200, "/readyz": 200, "/allowlist": 200} {
		w.await(func() error { // the allowlist follows the election
			if code, body, err := w.Fetch(t.Context(), "n2", url+path); err != nil || code != want {
				return errors.Join(err, fmt.Errorf("%s from n2: %d %.80s, want %d", path, code, body, want))
			}
			return nil
		})
	}
	if code, _, err := w.Get(t.Context(), lab.Gateway, 1, "/status"); err != nil || code != http.StatusOK {
		t.Errorf("on its own host: %d %v", code, err)
	}
	p := w.page("n2", url+"/")
	w.must(p.GiveToken("wrong-horse-battery-staple"))
	w.must(p.Await(`document.getElementById("refused").textContent !== ""`))
	w.must(p.GiveToken(token))
	w.must(p.Await(`document.getElementById("link").textContent === "live" && document.querySelectorAll("[data-vip]").length === 1`))

	// The file goes while the gateway runs: nobody has a token then.
	stranger := func(want int) {
		w.t.Helper()
		if code, body, err := w.Fetch(t.Context(), "n2", url+"/status"); err != nil || code != want {
			t.Errorf("from n2: %d %.80s, want %d: %v", code, body, want, err)
		}
	}
	w.must(os.Rename(file, file+"-away"))
	stranger(403)
	w.says(lab.Gateway, 1, "HTTP endpoint", "--http-token-file", file, "restore the file")
	w.must(os.Rename(file+"-away", file))
	stranger(401)
	w.content(lab.Gateway, 1)
}

func TestThePageShowsRoutedVIPsOfBothFamilies(t *testing.T) {
	t.Parallel()
	repeats(t, "TestThePageShowsAFailoverLive")
	w := startRelayWorld(t, lab.Options{}, families)
	p := w.page("n1", "http://"+lab.GatewayHTTP+"/")
	vips := w.status(lab.Gateway, 1).VIPs
	if !slices.ContainsFunc(vips, func(v status.VIP) bool { return v.Addr.Is6() }) {
		t.Fatalf("the VIPs are %+v", vips)
	}
	for _, v := range vips {
		w.must(p.Await(fmt.Sprintf(`/^n\d$/.test(document.querySelector("[data-vip='%s'] .holder")?.textContent)`, v.Addr)))
	}
	for _, s := range families {
		w.must(p.Eval(fmt.Sprintf(`$("filter").value = "%s"; $("filter").dispatchEvent(new Event("input"))`, s.partner), nil))
		w.must(p.Await(`document.querySelector("[data-route=payments]")`))
	}
	w.must(p.Eval(`$("filter").value = ""; draw()`, nil))
	w.must(p.Legible())
}
