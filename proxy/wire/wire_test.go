package wire

import (
	"bytes"
	"encoding/base64"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/sallyport/sallyport/proxy"
)

// spoken is a client that has said all it will, and what it hears.
type spoken struct {
	io.Reader
	bytes.Buffer
}

func (s *spoken) Read(p []byte) (int, error) { return s.Reader.Read(p) }

func onlyShop(user, password string) *proxy.Refusal {
	if user == "shop" && password == "secret:1" {
		return nil
	}
	return proxy.Refuse(proxy.BadCredentials, "Proxy Authentication Required")
}

func anyone(_, _ string) *proxy.Refusal { return nil }

func basic(user, password string) string {
	return "Proxy-Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password)) + "\r\n"
}

const (
	hello    = "\x05\x02\x00\x02"                                // without or with a password
	login    = "\x01\x04shop\x08secret:1"                        // RFC 1929
	toName   = "\x05\x01\x00\x03\x13api.partner.example\x01\xbb" // 443
	toIPv4   = "\x05\x01\x00\x01\xcb\x00\x71\x05\x15\x38"        // 203.0.113.5:5432
	toIPv6   = "\x05\x01\x00\x04\x20\x01\x0d\xb8\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x05\x01\xbb"
	admitted = "\x05\x02\x01\x00"
)

// Byte by byte and all at once, a client is heard and answered in the same way.
func TestRead(t *testing.T) {
	connect := "CONNECT api.partner.example:443 HTTP/1.1\r\nHost: api.partner.example:443\r\n"
	padded := func(size int) string { return connect + "A: " + strings.Repeat("a", size-len(connect)-7) + "\r\n\r\n" }
	for name, c := range map[string]struct {
		says   string
		admit  Admit
		target string // "": refused, or gone
		early  string
		hears  string
		reason proxy.Reason
	}{
		"HTTP":                            {says: connect + basic("shop", "secret:1") + "\r\n", admit: onlyShop, target: "api.partner.example:443"},
		"HTTP, and what it sends at once": {says: connect + basic("shop", "secret:1") + "\r\n\x16\x03\x01", admit: onlyShop, target: "api.partner.example:443", early: "\x16\x03\x01"},
		"HTTP that gives the password when asked": {
			says: connect + "\r\n" + connect + basic("shop", "secret:1") + "\r\n", admit: onlyShop, target: "api.partner.example:443",
			hears: "HTTP/1.1 407 Proxy Authentication Required\r\nProxy-Authenticate: Basic realm=\"sallyport\", charset=\"UTF-8\"\r\n" +
				"Content-Type: text/plain; charset=utf-8\r\nContent-Length: 30\r\n\r\nProxy Authentication Required\n",
		},
		"HTTP without a password":             {says: connect + "\r\n", admit: onlyShop, hears: "HTTP/1.1 407 Proxy", reason: proxy.BadCredentials},
		"HTTP with a wrong password":          {says: connect + basic("shop", "secret") + "\r\n", admit: onlyShop, hears: "Connection: close", reason: proxy.BadCredentials},
		"HTTP for anyone":                     {says: connect + "\r\n", admit: anyone, target: "api.partner.example:443"},
		"HTTP 1.0":                            {says: "CONNECT 203.0.113.5:443 HTTP/1.0\r\n\r\n", admit: anyone, target: "203.0.113.5:443"},
		"HTTP to an IPv6 address":             {says: "CONNECT [2001:db8::5]:443 HTTP/1.1\r\n\r\n", admit: anyone, target: "[2001:db8::5]:443"},
		"HTTP after an empty line":            {says: "\r\n" + connect + "\r\n", admit: anyone, target: "api.partner.example:443"},
		"HTTP of exactly 16 KiB":              {says: padded(maxRequestBytes), admit: anyone, target: "api.partner.example:443"},
		"HTTP of one byte more":               {says: padded(maxRequestBytes + 1), admit: anyone, hears: "HTTP/1.1 400 the request has more than 16 KiB", reason: proxy.Malformed},
		"only empty lines":                    {says: strings.Repeat("\r\n", maxRequestBytes), admit: anyone, hears: "HTTP/1.1 400 the request has more than 16 KiB", reason: proxy.Malformed},
		"an http:// URL":                      {says: "GET HTTP://API.partner.example/a HTTP/1.1\r\n" + basic("shop", "secret:1") + "\r\n", admit: onlyShop, target: "api.partner.example:80"},
		"an http:// URL with an IPv6 address": {says: "GET http://[2001:db8::5]?a:1 HTTP/1.1\r\n\r\n", admit: anyone, target: "[2001:db8::5]:80"},
		"an http:// URL without a password":   {says: "GET http://api.partner.example/ HTTP/1.1\r\n\r\n", admit: onlyShop, hears: "HTTP/1.1 407 ", reason: proxy.BadCredentials},
		"a request in the body of a challenged one": {
			says: "POST http://a.example/ HTTP/1.1\r\nContent-Length: 200\r\n\r\n" + connect + basic("shop", "secret:1") + "\r\n", admit: onlyShop,
			hears: "Connection: close", reason: proxy.BadCredentials,
		},
		"an https:// URL":       {says: "GET https://api.partner.example/ HTTP/1.1\r\n\r\n", admit: onlyShop, hears: "HTTP/1.1 405 GET: the request has no http:// URL", reason: proxy.Unsupported},
		"a path without a host": {says: "GET / HTTP/1.1\r\nHost: api.partner.example\r\n\r\n", admit: anyone, hears: "HTTP/1.1 405 ", reason: proxy.Unsupported},
		"SOCKS4":                {says: "\x04\x01\x01\xbb\xcb\x00\x71\x05me\x00", admit: anyone, hears: "\x00\x5b\x00\x00\x00\x00\x00\x00", reason: proxy.Unsupported},
		"HTTP without a port":   {says: "CONNECT api.partner.example HTTP/1.1\r\n\r\n", admit: anyone, hears: "HTTP/1.1 400 \"api.partner.example\" has no port: ", reason: proxy.Malformed},
		"HTTP to a path":        {says: "CONNECT /a HTTP/1.1\r\nHost: api.partner.example:443\r\n\r\n", admit: anyone, hears: "HTTP/1.1 400 ", reason: proxy.Malformed},
		"HTTP without end": {says: connect + strings.Repeat("A: "+strings.Repeat("b", 60)+"\r\n", 1<<12), admit: anyone,
			hears: "HTTP/1.1 400 the request has more than 16 KiB", reason: proxy.Malformed},
		"HTTP with too many fields": {says: connect + strings.Repeat("A: b\r\n", maxFields+1), admit: anyone, hears: "more than 500 header fields", reason: proxy.Malformed},
		"something else":            {says: "SSH-2.0-OpenSSH_9.2\r\n", admit: anyone, hears: "HTTP/1.1 400 this is no request of HTTP or SOCKS5", reason: proxy.Malformed},
		"nothing":                   {admit: anyone},
		"half a request":            {says: connect, admit: anyone},
		"SOCKS5":                    {says: hello + login + toName, admit: onlyShop, target: "api.partner.example:443", hears: admitted},
		"SOCKS5 to an IPv4 address": {says: hello + login + toIPv4 + "early", admit: onlyShop, target: "203.0.113.5:5432", early: "early", hears: admitted},
		"SOCKS5 to an IPv6 address": {says: hello + login + toIPv6, admit: onlyShop, target: "[2001:db8::5]:443", hears: admitted},
		"SOCKS5 with a wrong name":  {says: hello + "\x01\x04show\x08secret:1", admit: onlyShop, hears: "\x05\x02\x01\x01", reason: proxy.BadCredentials},
		"SOCKS5 without a password": {says: "\x05\x01\x00", admit: onlyShop, hears: "\x05\xff", reason: proxy.BadCredentials},
		"SOCKS5 for anyone":         {says: "\x05\x01\x00" + toName, admit: anyone, target: "api.partner.example:443", hears: "\x05\x00"},
		"SOCKS5 by Kerberos alone":  {says: "\x05\x01\x01", admit: anyone, hears: "\x05\xff", reason: proxy.Unsupported},
		"SOCKS5 that is to listen": {
			says: hello + login + "\x05\x02\x00\x01\xcb\x00\x71\x05\x15\x38", admit: onlyShop,
			hears: admitted + "\x05\x07\x00\x01\x00\x00\x00\x00\x00\x00", reason: proxy.Unsupported,
		},
		"SOCKS5 to no kind of address": {says: hello + login + "\x05\x01\x00\x02\xcb", admit: onlyShop, hears: admitted + "\x05\x08", reason: proxy.Malformed},
		"SOCKS5 to no name":            {says: hello + login + "\x05\x01\x00\x03\x03a b\x01\xbb", admit: onlyShop, hears: admitted + "\x05\x01", reason: proxy.Malformed},
		"half of SOCKS5":               {says: hello + login + toName[:9], admit: onlyShop, hears: admitted},
	} {
		t.Run(name, func(t *testing.T) {
			for how, reader := range map[string]io.Reader{"at once": strings.NewReader(c.says), "byte by byte": iotest.OneByteReader(strings.NewReader(c.says))} {
				client := &spoken{Reader: reader}
				ask, err := Read(client, c.admit)
				var refusal *proxy.Refusal
				errors.As(err, &refusal)
				switch {
				case c.target == "" && err == nil:
					t.Fatalf("%s: asks for %s", how, ask.Target)
				case c.reason != "" && (refusal == nil || refusal.Reason != c.reason), c.reason == "" && refusal != nil:
					t.Errorf("%s: %v, want %q", how, err, c.reason)
				case c.target != "" && err != nil:
					t.Fatalf("%s: %v", how, err)
				case c.target != "" && ask.Target.String() != c.target:
					t.Errorf("%s: asks for %s, want %s", how, ask.Target, c.target)
				case c.target != "" && how == "at once" && string(ask.Early) != c.early:
					t.Errorf("%s: sent %q early, want %q", how, ask.Early, c.early)
				}
				if hears := client.String(); !strings.Contains(hears, c.hears) || c.hears == "" && hears != "" {
					t.Errorf("%s: hears %q, want %q", how, hears, c.hears)
				}
			}
		})
	}
}

func TestAnswer(t *testing.T) {
	declined := proxy.Refuse(proxy.ConnectionRefused, "api.partner.example:443 refuses\r\nX-Injected: yes")
	for says, want := range map[string][2]string{
		"CONNECT api.partner.example:443 HTTP/1.1\r\n\r\n": {
			"HTTP/1.1 200 Connected\r\n\r\n",
			"HTTP/1.1 502 api.partner.example:443 refuses\\r\\nX-Injected: yes\r\nConnection: close\r\n" +
				"Content-Type: text/plain; charset=utf-8\r\nContent-Length: 51\r\n\r\napi.partner.example:443 refuses\\r\\nX-Injected: yes\n",
		},
		"\x05\x01\x00" + toName: {"\x05\x00\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00", "\x05\x00\x05\x05\x00\x01\x00\x00\x00\x00\x00\x00"},
	} {
		for i, refusal := range []*proxy.Refusal{nil, declined} {
			client := &spoken{Reader: strings.NewReader(says)}
			ask, err := Read(client, anyone)
			if err == nil {
				err = ask.Answer(refusal)
			}
			if got := client.String(); got != want[i] || err != nil {
				t.Errorf("%q hears %q, %v; want %q", says, got, err, want[i])
			}
		}
	}
	if err := (&ClientRequest{}).Answer(declined); err != nil {
		t.Errorf("a client that hears no answer: %v", err)
	}
}

func TestASlowClientIsRefused(t *testing.T) {
	for says, hears := range map[string]string{"": "HTTP/1.1 408 ", "CONNECT a:1 HTTP/1.1\r\n": "HTTP/1.1 408 ", "\x05\x01\x00": "\x05\x00"} {
		client := &spoken{Reader: io.MultiReader(strings.NewReader(says), iotest.ErrReader(os.ErrDeadlineExceeded))}
		if _, err := Read(client, anyone); !errors.Is(err, tooSlow) || !strings.HasPrefix(client.String(), hears) {
			t.Errorf("%q: %v; the client receives %q, want %q", says, err, client.String(), hears)
		}
	}
}

// fuzz looks that nobody comes in without the password, and that a refusal is heard.
func fuzz(t *testing.T, says []byte) {
	admittedOnce := false
	client := &spoken{Reader: bytes.NewReader(says)}
	ask, err := Read(client, func(user, password string) *proxy.Refusal {
		refusal := onlyShop(user, password)
		admittedOnce = refusal == nil
		return refusal
	})
	var refusal *proxy.Refusal
	switch {
	case err == nil && (!admittedOnce || ask.Target.Port == 0 || ask.Target.Name == "" && !ask.Target.Addr.IsValid()):
		t.Errorf("asks for %v, admitted: %v", ask.Target, admittedOnce)
	case errors.As(err, &refusal) && client.Len() == 0:
		t.Errorf("refused without a word: %v", err)
	}
}

func FuzzHTTP(f *testing.F) {
	f.Add([]byte("api.partner.example:443 HTTP/1.1\r\n" + basic("shop", "secret:1") + "\r\n"))
	f.Add([]byte("a:1 HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc"))
	f.Fuzz(func(t *testing.T, says []byte) { fuzz(t, append([]byte("CONNECT "), says...)) })
}

func FuzzSOCKS(f *testing.F) {
	f.Add([]byte(hello[1:] + login + toName))
	f.Add([]byte(hello[1:] + login + toIPv6))
	f.Fuzz(func(t *testing.T, says []byte) { fuzz(t, append([]byte{5}, says...)) })
}
