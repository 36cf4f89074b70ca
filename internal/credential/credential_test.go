package credential

import "testing"

func TestPasswordIsWhatTheUserTyped(t *testing.T) {
	for saved, want := range map[string]string{
		"":                                  "",
		"a b \n":                            "a b ",
		"\ufeffa\u00e9\r\n":                 "a\u00e9",
		"\xff\xfea\x00\xe9\x00\r\x00\n\x00": "a\u00e9",
		"\ufeffa\xe9":                       "a\xe9",
	} {
		if got := Password(saved); got != want {
			t.Errorf("%q gives %q, want %q", saved, got, want)
		}
	}
}
