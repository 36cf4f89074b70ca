package main

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cmd/sallyport/reflector"
)

func TestProbeFailsUnlessItSeesAnExpectedAddress(t *testing.T) {
	reflector, err := reflector.Listen("127.0.0.1:0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go reflector.Run(t.Context())
	mute := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.URL.RawQuery) }))
	defer mute.Close()
	for flags, want := range map[string]string{
		"":                              "<nil>",
		"--expect=192.0.2.10,127.0.0.1": "<nil>",
		"--expect=192.0.2.10":           "the server saw 127.0.0.1 instead of 192.0.2.10",
		"--expect=vip":                  `--expect "vip"`,
		"--expect=":                     "--expect is empty",

		"--expect=127.0.0.1 --echo-url=" + mute.URL: "did not say which address",

		"--expect=192.0.2.10 --echo-url=" + mute.URL + "?10.0.0.1,192.0.2.10": "<nil>",
		"--expect=192.0.2.10 --echo-url=" + mute.URL + "?10.0.0.1,192.0.2.11": "has the addresses [10.0.0.1 192.0.2.11], but not 192.0.2.10",
	} {
		cmd := probeCommand()
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		cmd.SetArgs(append(strings.Fields(flags), reflector.Addr().String()+"/udp"))
		if err := cmd.Execute(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("probe %s ends with %v, want %s", flags, err, want)
		}
	}
}

func TestProbeTakesAHostname(t *testing.T) {
	reflector, err := reflector.Listen("127.0.0.1:0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go reflector.Run(t.Context())
	// The resolver rejects the second name without a query.
	for host, connects := range map[string]bool{"localhost": true, "no..name": false, "": false} {
		cmd := probeCommand()
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		cmd.SetArgs([]string{strings.Replace(reflector.Addr().String(), "127.0.0.1", host, 1)})
		if err := cmd.Execute(); (err == nil) != connects {
			t.Errorf("probe of %q ends with %v", host, err)
		}
	}
}
