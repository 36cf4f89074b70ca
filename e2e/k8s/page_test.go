package k8s

import (
	"bufio"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/sallyport/sallyport/e2e/chromium"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// Package e2e has the page's other incidents.
func TestThePageInACluster(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes three minutes: make test-all AREA=cluster")
	}
	w := start(t, cluster.Options{})
	w.plugin()
	w.apply(pageToken)
	w.install(slow, "http.expose=true", "http.tokenSecret=page")
	w.route()
	holder := w.holder(w.everyNode()...)
	heldOn := func(j int) string {
		return chromium.Live + fmt.Sprintf(` && /^sallyport-gateway-. on %s$/.test(document.querySelector("#vips .holder").textContent)`, lab.NodeName(j))
	}

	w.step("the token of the Secret", func() {
		p := chromium.Open(w.t, w.API.Shell, fmt.Sprintf("http://%s:9871/", w.Lab.NodeIP(holder)))
		w.must(p.GiveToken(token))
		w.must(p.Await(heldOn(holder)))
		w.apply(strings.Replace(pageToken, token, "new-"+token, 1))
		w.kubectl("-n", namespace, "annotate", "pods", "--all", "example.com/sync=now") // the kubelet would take a minute
		w.must(p.Await(`$("refused").textContent === "The token has changed."`))
		w.must(p.GiveToken("new-" + token))
		w.must(p.Await(heldOn(holder)))
	})
	w.step("the dashboard's gateway loses power", func() {
		dashboard := w.API.Shell(w.API.Tool("kubectl"), "sallyport", "dashboard")
		dashboard.Stderr = w.t.Output()
		out, err := dashboard.StdoutPipe()
		w.must(err)
		w.must(dashboard.Start())
		defer func() { _ = dashboard.Process.Signal(syscall.SIGINT); _ = dashboard.Wait() }()
		url, err := bufio.NewReader(out).ReadString('\n')
		w.must(err)
		p := chromium.Open(w.t, w.API.Shell, strings.TrimSpace(url))
		w.must(p.Await(heldOn(holder) + ` && $("holders").textContent.includes("(this gateway)")`))
		_, err = w.PowerCut(holder)
		w.must(err)
		w.must(p.Await(`!$("lost").hidden`))
		w.must(p.Await(heldOn(w.holder(w.Lab.Others(holder)...)) + ` && $("lost").hidden`))
	})
}
