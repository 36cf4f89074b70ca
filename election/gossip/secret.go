package gossip

import (
	"regexp"
	"strings"
	"unicode"
)

// This file decides which lines of the gossip key file are keys. A comment, a heading or a pointer to a secret must never become
// one, because anybody can guess it. There is no end to their forms, so the patterns describe a secret instead.

var (
	// encoded matches padded base64, as the manual and the chart make it, hexadecimal digits, and a UUID. Text after it is part
	// of the secret.
	encoded = regexp.MustCompile(`^([A-Za-z0-9+/]{22,}==?|[[:xdigit:]]{16,}|[[:xdigit:]]{8}(-[[:xdigit:]]{4}){4}[[:xdigit:]]{8})(\s|$)`)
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
	abbreviations = regexp.MustCompile(`^\W*(([a-z0-9]+[-_.:/@,=+]){2,}[a-z0-9]+|([A-Z0-9]+[-_.:/@,=+]){2,}[A-Z0-9]+)\W*$`)
	// reference matches the beginning of a path, a URL or a variable, of a batch file's comment, and of what SOPS or git-crypt
	// has encrypted. The rest may look random.
	reference = regexp.MustCompile(`^(` + strings.Join([]string{
		`[./]*[a-z]{4,}(:|/.*[-.#])`, // vault:team/key, ./secrets/gossip.key
		`[a-z+]+://`,
		`\$\{\w+\}$`,
		`(?i:REM) `,
		`ENC\[`,
		`\x00GITCRYPT`,
	}, "|") + `)`)
	// disabledKey matches a key that was commented out.
	disabledKey = regexp.MustCompile(`^(#+|;+|//)([A-Za-z0-9+/]{43}=|[0-9a-f]{32,})$`)
)

// form says whether a line may be a key.
type form int

const (
	public   form = iota // others may know the line
	doubtful             // a passphrase, which a heading or a placeholder can resemble
	secret
)

// formOf judges a line by its text and its place. alone means that the file's other lines are all comments. first means that the
// lines above it are.
func formOf(line string, alone, first bool) form {
	isNoHeading := func() bool { return !first && unicode.IsLower([]rune(line)[0]) }
	switch {
	case encoded.MatchString(line):
		return secret
	case reference.MatchString(line):
		return public
	case disabledKey.MatchString(line) && alone: // the only key, which happens to begin like a comment
		return secret
	case disabledKey.MatchString(line):
		return public
	case password.MatchString(line) && looksRandom(line):
		return secret
	case alone && isBinary(line):
		return secret
	// A heading stands above a key, and a sentence begins with a capital.
	case passphrase.MatchString(line) && (alone || isNoHeading()):
		return doubtful
	}
	return public
}

// looksRandom reports whether a generator has made the password. Then at least a quarter of its letters and digits are outside
// any word.
func looksRandom(password string) bool {
	var all, inWords int
	for _, t := range token.FindAllString(password, -1) {
		all += len(t)
		isLongEnough := len(t) >= 3 || (len(t) == 2 && t[0] <= '9')
		if word.MatchString(t) && isLongEnough {
			inWords += len(t)
		}
	}
	return all > 0 && 4*inWords <= 3*all && !abbreviations.MatchString(password)
}

// isBinary reports whether the line has a control character that no text has, as random bytes do.
func isBinary(line string) bool {
	return strings.ContainsFunc(line, func(r rune) bool { return r > 0 && r < ' ' && !strings.ContainsRune("\t\r", r) })
}
