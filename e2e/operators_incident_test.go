package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/chromium"
	"github.com/sallyport/sallyport/e2e/lab"
)

// incident has three gateways with the chart's names, and a reader with a browser on n4.
type incident struct {
	*world

	token string
}

func podOn(j int) string { return fmt.Sprint("sallyport-gateway-", j-1) }

func placed(j int) string { return podOn(j) + " on " + lab.NodeName(j) }

func startIncident(t *testing.T) *incident {
	t.Helper()
	w := &incident{world: newWorld(t, lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}, IPv4Only: true, ExposeHTTP: true})}
	for _, j := range w.Options.GatewayNodes {
		_, err := w.StartGateway(j, "--name", podOn(j))
		w.must(err)
	}
	for _, j := range w.ClusterNodes() {
		_, err := w.StartAgent(j)
		w.must(err)
	}
	w.awaitReady()
	token, err := os.ReadFile(w.TokenFile())
	w.must(err)
	w.token = strings.TrimSpace(string(token))
	return w
}

func (w *incident) url(j int) string { return fmt.Sprintf("http://%s:9871/", w.NodeIP(j)) }

// open returns a live page.
func (w *incident) open(url string) *chromium.Page {
	w.t.Helper()
	p := w.page("n4", url)
	w.must(p.GiveToken(w.token))
	w.must(p.Await(chromium.Live))
	return p
}

// loses checks that the page reports the loss of its gateway within three seconds of a fault.
func (w *incident) loses(p *chromium.Page, j int, fault func() error) {
	w.t.Helper()
	w.must(p.Await(chromium.Live))
	w.must(p.Eval(`window.lostAt = 0; new MutationObserver(() => lostAt ||= $("lost").hidden ? 0 : Date.now()).observe($("lost"), {attributes: true})`, nil))
	stood := w.witness()
	w.must(fault())
	struck := time.Now()
	w.must(p.Await(fmt.Sprintf(`lostAt && $("lost").innerText.startsWith("This page has lost gateway %s.")`, placed(j))))
	var ms int64
	w.must(p.Eval(`lostAt`, &ms))
	if at := time.UnixMilli(ms); at.Sub(struck) > 3*time.Second+stood.Within(struck, at) {
		w.t.Errorf("the page reports the loss after %v", at.Sub(struck))
	}
	w.must(p.Await(`!/\blive\b|has no problems/.test(document.body.innerText)`))
}

func TestThePageHelpsInAnIncident(t *testing.T) {
	t.Parallel()
	w := startIncident(t)
	holder := w.holder()
	rest := w.Others(holder)[:2]
	p := w.page("n4", w.url(holder))
	step := func(name string, do func()) {
		t.Helper()
		if !t.Run(name, func(sub *testing.T) {
			w.t = sub
			p.ReportTo(sub)
			defer func() { w.t = t }()
			do()
		}) {
			t.FailNow()
		}
	}
	step("a token with a typographic quote is wrong", func() {
		w.must(p.GiveToken("“" + w.token + "”"))
		w.must(p.Await(`!$("door").hidden && $("refused").textContent === "Wrong token."`))
		w.must(p.GiveToken(w.token))
		w.must(p.Await(chromium.Live))
	})
	step("a holder has its node", func() {
		other := w.open(w.url(rest[0]))
		w.must(other.Await(fmt.Sprintf(`["#holders strong", "#vips .holder"].every(e => document.querySelector(e).textContent === %q)`, placed(holder))))
		w.must(other.Await(`document.querySelector("[data-route=payments] [data-name=Health]").textContent === "no problem seen here"`))
	})
	step("one route among 200", func() {
		write := func(name string, vip any) {
			w.must(w.Manifests.WriteRoute(name, fmt.Sprintf("vip: %v\nnamespaceSelector: {}\ndestinations:\n- cidr: 198.18.0.1/32\n", vip)))
		}
		for i := range 198 {
			write(fmt.Sprint("team-", i), theVIP)
		}
		write("kyc", "192.0.2.99")
		const rows = `[...document.querySelectorAll("#routes tbody tr")]`
		w.must(p.Await(rows + `.length === 200`))
		const row = `document.querySelector("[data-route=team-7]")`
		w.must(p.Eval(`getSelection().selectAllChildren(`+row+`.firstChild)`, nil))
		write("a-new-one", theVIP)
		w.must(w.Manifests.Remove("EgressRoute", "", "team-0"))
		w.must(p.Await(rows + `.length === 200 && ` + rows + `[0].dataset.route === "a-new-one"`))
		w.must(p.Await(`getSelection().toString() === "team-7"`))
		for filter, want := range map[string]string{
			"PAYM":       "payments|192.0.2.10|" + placed(holder) + "|ready",
			"unknownvip": "kyc|192.0.2.99|none|UnknownVIP",
			"nothing":    "",
		} {
			w.must(p.Eval(fmt.Sprintf(`$("filter").value = %q; $("filter").dispatchEvent(new Event("input"))`, filter), nil))
			w.must(p.Await(fmt.Sprintf(`%s.map(r => [...r.cells].slice(0, 4).map(c => c.textContent).join("|")).join() === %q`, rows, want)))
		}
		w.must(w.Manifests.Remove("EgressRoute", "", "kyc"))
	})
	var successor int
	var frozen, continued time.Time
	step("the holder stops answering", func() {
		w.loses(p, holder, w.gateway(holder).Pause)
		frozen = time.Now()
		w.must(p.Await(fmt.Sprintf(`[...document.querySelectorAll("#lost a")].map(a => a.href).join() === %q`, w.url(rest[0])+","+w.url(rest[1]))))
		successor = w.awaitHolder(rest...)
	})
	step("times stand still", func() {
		const shown = `$("link").textContent.split(", trying")[0] + $("vips").innerHTML`
		w.must(p.Eval(`window.before = `+shown+`; window.tries = 0; window.fetch = (f => (...args) => (tries++, f(...args)))(fetch)`, nil))
		w.must(p.Await(`tries > 0`))
		w.must(p.Await(`draw() || before.startsWith("not connected since") && before === ` + shown))
	})
	step("the frozen time is unknown", func() {
		continued = time.Now()
		w.must(w.gateway(holder).Continue())
		w.must(p.Await(chromium.Live + fmt.Sprintf(` && $("lost").hidden && document.querySelector("#vips .holder").textContent === %q`, placed(successor))))
		const changes = `[...document.querySelectorAll("#vips li")].slice(0, 3).map(l => l.children[1].textContent.replace(/ for .*/, ""))`
		w.must(p.Await(fmt.Sprintf(`document.querySelector(".bar .unknown") && %s.join() === %q`, changes, placed(successor)+",unknown,"+placed(holder))))
		var span []time.Time
		w.must(p.Eval(`[...document.querySelectorAll("#vips li time")].slice(0, 2).map(t => t.dateTime)`, &span))
		if span[1].After(frozen) || span[0].Before(continued) {
			w.t.Errorf("unknown from %v to %v, but frozen from before %v to %v", span[1], span[0], frozen, continued)
		}
	})
	step("a link is cut silently", func() {
		w.loses(p, holder, func() error { return w.CutOutsideSilently(holder) })
		w.must(w.Restore(holder))
		w.must(p.Await(chromium.Live + ` && $("lost").hidden`))
	})
	step("two of three gateways stop", func() {
		for _, j := range rest {
			w.must(w.gateway(j).Kill())
		}
		w.must(p.Await(fmt.Sprintf(`/^Traffic of 199 routes is dropped: a-new-one, payments, .* and 189 more.* Missing gateways: %s, %s.$/.test($("view").innerText.split("\n")[0])`,
			placed(rest[0]), placed(rest[1]))))
		w.must(p.Legible())
	})
	step("the token changes", func() {
		const next = "correct-horse-battery-staple"
		w.must(os.WriteFile(w.TokenFile(), []byte(next), 0o600))
		w.must(p.Await(`!$("door").hidden && $("view").hidden && $("refused").textContent === "The token has changed."`))
		w.must(p.GiveToken(next))
		w.must(p.Await(chromium.Live + ` && !$("view").hidden`))
	})
}

// The proxy of the manual runs on the gateway's host, so only its header makes the gateway ask for the token.
func TestThePageWorksBehindATLSProxy(t *testing.T) {
	t.Parallel()
	repeats(t, "TestThePageHelpsInAnIncident")
	if _, err := exec.LookPath("nginx"); err != nil {
		t.Skip("needs nginx: install the package nginx-light")
	}
	w := startIncident(t)
	manual, err := os.ReadFile("../docs/reference/status.md")
	w.must(err)
	_, location, _ := strings.Cut(string(manual), "```nginx\n")
	location, _, _ = strings.Cut(location, "```")
	dir := t.TempDir()
	w.sh("n1", "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=n1 -keyout %s/key -out %[1]s/cert", dir)
	w.must(os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(`daemon off; master_process off; pid pid; events {}
		http { access_log off; server { listen 443 ssl; ssl_certificate cert; ssl_certificate_key key; `+location+` } }`), 0o600))
	ns, err := w.Namespace("n1")
	w.must(err)
	proxy := ns.Command("nginx", "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	proxy.Stderr = t.Output()
	w.must(proxy.Start())
	defer func() { _ = proxy.Process.Signal(syscall.SIGTERM); _ = proxy.Wait() }()
	url := fmt.Sprintf("https://%s/sallyport/", w.NodeIP(1))
	w.await(func() error { _, err := w.Exec("n4", "curl", "-fsk", "--noproxy", "*", url); return err })

	p := w.open(url)
	holder := w.holder()
	_, err = w.handOver(holder, "--to", lab.NodeName(holder%3+1))
	w.must(err)
	w.must(p.Await(fmt.Sprintf(`document.querySelector("#vips .holder").textContent === %q`, placed(holder%3+1))))
	w.loses(p, 1, w.gateway(1).Kill)
	w.must(p.Await(`!document.querySelector("#lost a") && $("link").textContent.endsWith("502 Bad Gateway")`))
}
