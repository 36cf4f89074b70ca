package chromium

import "fmt"

// Live is an expression that is true while the status page hears its gateway.
const Live = `document.getElementById("link").textContent === "live"`

// GiveToken waits until the status page asks for a token, and enters one.
func (p *Page) GiveToken(token string) error {
	if err := p.Await(`!document.getElementById("door").hidden`); err != nil {
		return err
	}
	return p.Eval(fmt.Sprintf(`document.getElementById("token").value = %q; document.querySelector("#door button").click()`, token), nil)
}
