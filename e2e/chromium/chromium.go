// Package chromium loads a page in a headless Chromium, so that tests see it as a user does.
package chromium

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/sallyport/sallyport/e2e/await"
)

// Command makes a program ready to be started, where the browser is to be: as
// exec.Command does, or in a network namespace.
type Command func(name string, args ...string) *exec.Cmd

// names that distributions give it.
var names = []string{"chromium", "chromium-browser", "google-chrome"}

// need gives Chromium's path, or skips where it is not installed, saying so.
func need(t testing.TB) string {
	t.Helper()
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Skip("needs Chromium: install the packages chromium and fonts-dejavu-core")
	return ""
}

// Page is the one that a browser shows.
type Page struct {
	t   testing.TB
	ctx context.Context

	mu         sync.Mutex
	complaints []string
}

// Open starts a browser that ends with the test, and loads a URL. It returns when the document is there;
// what scripts do afterwards is awaited by Await.
func Open(t testing.TB, command Command, url string) *Page {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(need(t)),
		chromedp.Flag("disable-dev-shm-usage", true), chromedp.Flag("hide-scrollbars", true),
		chromedp.Flag("force-color-profile", "srgb"), chromedp.Flag("font-render-hinting", "none"),
		chromedp.IgnoreCertErrors, // of a test's own server
		chromedp.ModifyCmdFunc(func(cmd *exec.Cmd) { // it is spoken to by a pipe, so it may be in another namespace
			there := command(cmd.Path, cmd.Args[1:]...)
			cmd.Path, cmd.Args = there.Path, there.Args
		}))
	ctx, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	ctx, end := chromedp.NewContext(ctx)
	t.Cleanup(end)
	p := &Page{t: t, ctx: ctx}
	said := chromedp.Console(ctx)
	go func() {
		for m, err := range said {
			if err == nil && (m.IsException() || m.Type == chromedp.ConsoleError) {
				p.mu.Lock()
				p.complaints = append(p.complaints, m.String())
				p.mu.Unlock()
			}
		}
	}()
	if err := chromedp.Do(ctx, chromedp.Navigate(url)); err != nil {
		t.Fatalf("load %s: %v", url, err)
	}
	return p
}

// ReportTo makes a later wait that gives up fail this test, as a subtest needs.
func (p *Page) ReportTo(t testing.TB) { p.t = t }

// Eval gives what a JavaScript expression is.
func (p *Page) Eval(expression string, value any) error {
	text, err := chromedp.Run(p.ctx, chromedp.Evaluate[[]byte](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		return fmt.Errorf("%s: %w", expression, err)
	}
	if value == nil || text == nil {
		return nil
	}
	return json.Unmarshal(text, value)
}

// Await returns when a JavaScript expression is true. The library's own way needs a page that lets texts
// be run as scripts.
func (p *Page) Await(expression string) error {
	await.Until(p.t, func() error {
		var is bool
		err := p.Eval("!!("+expression+")", &is)
		if err == nil && is || p.ctx.Err() != nil {
			return nil
		}
		var text string
		_ = p.Eval("document.body ? document.body.innerText : ''", &text)
		return errors.Join(fmt.Errorf("not true: %s; the page says %q", expression, text), err)
	})
	return p.ctx.Err()
}

// Resize gives the page's view a size in pixels of CSS.
func (p *Page) Resize(width, height int64, options ...chromedp.EmulateViewportOption) error {
	return chromedp.Do(p.ctx, chromedp.EmulateViewport(width, height, options...))
}

// Dark says whether the reader likes dark pages.
func (p *Page) Dark(dark bool) error {
	scheme := map[bool]string{false: "light", true: "dark"}[dark]
	return chromedp.Do(p.ctx, chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
		return err
	}))
}

// Legible says what is wrong with the page for who likes it light, or dark, or has a phone. It is
// left dark, and as wide as on a phone.
func (p *Page) Legible() error {
	const phone = 390 // pixels of CSS
	light, err := p.ground(false)
	if err != nil {
		return err
	}
	dark, err := p.ground(true)
	if err != nil {
		return err
	}
	if light < 180 || dark > 80 {
		return fmt.Errorf("the ground is %d bright where it is to be light, and %d where dark, of 255", light, dark)
	}
	if err := p.Resize(phone, 844, chromedp.EmulateMobile); err != nil {
		return err
	}
	var width int
	if err := p.Eval(`document.documentElement.scrollWidth`, &width); err != nil {
		return err
	}
	if width > phone {
		return fmt.Errorf("the page is %d pixels wide on a phone of %d", width, phone)
	}
	return nil
}

// ground is how bright what is behind the text is, of 255.
func (p *Page) ground(dark bool) (bright int, err error) {
	if err := p.Dark(dark); err != nil {
		return 0, err
	}
	err = p.Eval(`Math.max(...getComputedStyle(document.body).backgroundColor.match(/\d+/g).slice(0, 3).map(Number))`, &bright)
	return bright, err
}

// Screenshot of the whole page, as PNG.
func (p *Page) Screenshot() ([]byte, error) {
	return chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
}

// Complaints are the errors of scripts, refusals by the page's policy and requests that
// failed, so far.
func (p *Page) Complaints() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.complaints)
}
