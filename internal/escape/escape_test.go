package escape

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestText(t *testing.T) {
	for s, want := range map[string]string{
		"":                            "",
		`Größe "ok" \ 你好 <b>`:         `Größe "ok" \ 你好 <b>`,
		"a\r\nb\tc\x00":               `a\r\nb\tc\x00`,
		"\x1b[2J \u202egnp.exe\u200b": `\x1b[2J \u202egnp.exe\u200b`,
		"cut \xe4\xbd":                `cut \xe4\xbd`,
		"\ufffd":                      "\ufffd",
	} {
		if got := Text(s); got != want {
			t.Errorf("%q: %q, want %q", s, got, want)
		}
	}
}

func TestBrief(t *testing.T) {
	for _, s := range []string{strings.Repeat("é", 100), strings.Repeat("\x1b", 100), "é" + strings.Repeat("x", 99), strings.Repeat("\xff", 100)} {
		if got := Brief(s, 50); len(got) > 50 || !strings.HasSuffix(got, "...") || !utf8.ValidString(got) {
			t.Errorf("%q", got)
		}
	}
	if got := Brief("just fits", 9); got != "just fits" {
		t.Errorf("%q", got)
	}
}
