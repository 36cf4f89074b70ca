package gossip

import (
	"regexp"
	"strings"
)

// A comment, a heading or a pointer to a secret must never become a key, because anybody can guess it. There is no end to their
// forms, so this file lists the forms of a secret instead.

var (
	// encoded matches 32 bytes in base64, as the manual and the chart make them, and hexadecimal digits or a UUID.
	encoded = regexp.MustCompile(`^([A-Za-z0-9+/]{43}=|[[:xdigit:]]{8}[-[:xdigit:]]+)$`)
	// password matches printable ASCII without spaces.
	password = regexp.MustCompile(`^[!-~]+$`)
	// passphrase matches what a person makes up. It begins with a letter or a digit, has none of the signs of a path, a URL or
	// a template, and does not end like a sentence.
	passphrase = regexp.MustCompile(`^[\pL\pN][^/\\:<>{}\[\]]*[^/\\:<>{}\[\].。]$`)

	// token matches a capitalized or lower-case run of letters, an upper-case one, or a number.
	token = regexp.MustCompile(`[A-Z]?[a-z]+|[A-Z]+|[0-9]+`)
	// word matches a token that a person may have written.
	word = regexp.MustCompile(`(?i)^([^aeiouy]{0,3}([aeiouy]{1,3}[^aeiouy]{0,3})+|[0-9]+)$`)
	// abbreviations matches three or more of them in one case, such as #k8s-gw-prd.
	abbreviations = regexp.MustCompile(`^\W*(([a-z0-9]+[-_.:/@]){2,}[a-z0-9]+|([A-Z0-9]+[-_.:/@]){2,}[A-Z0-9]+)\W*$`)
	// reference matches the beginning of a path, a URL or a variable, of a batch file's comment, and of what SOPS or git-crypt
	// has encrypted. The rest may look random.
	reference = regexp.MustCompile(`^([./]*[a-z]{4,}(:|/.*[-.#])|[a-z+]+://|\$\{\w+\}$|(?i:REM) |ENC\[|\x00GITCRYPT)`)
	// disabledKey matches a key that was commented out.
	disabledKey = regexp.MustCompile(`^(#+|;+|//)([A-Za-z0-9+/]{43}=|[0-9a-f]{32,})$`)
)

// isSecret reports whether a line has the form of a secret. alone means that the file has no other line, except for comments.
// Only then is a passphrase a secret: beside another line, it looks the same as a heading.
func isSecret(line string, alone bool) bool {
	switch {
	case encoded.MatchString(line):
		return true
	case reference.MatchString(line):
		return false
	case disabledKey.MatchString(line):
		return alone
	case password.MatchString(line) && looksRandom(line):
		return true
	}
	return alone && (passphrase.MatchString(line) || isBinary(line))
}

// looksRandom reports whether a generator has made the password. Then at least a quarter of its letters and digits are outside
// any word.
func looksRandom(password string) bool {
	var all, inWords int
	for _, t := range token.FindAllString(password, -1) {
		all += len(t)
		if word.MatchString(t) && (len(t) >= 3 || (len(t) == 2 && t[0] <= '9')) {
			inWords += len(t)
		}
	}
	return all > 0 && 4*inWords <= 3*all && !abbreviations.MatchString(password)
}

// isBinary reports whether the line has a control character that no text has, as random bytes do.
func isBinary(line string) bool {
	return strings.ContainsFunc(line, func(r rune) bool { return r > 0 && r < ' ' && r != '\t' && r != '\r' })
}
