// Package credential trims the characters that editors, shells and `kubectl create secret --from-file` add to a
// credential, such as a final newline.
package credential

import (
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Password returns the text without a byte order mark and line endings, and as UTF-8 if the mark says UTF-16.
// Spaces may be part of a password.
func Password(text string) string {
	text, _, _ = transform.String(unicode.BOMOverride(transform.Nop), text) // these decoders substitute, and never fail
	return strings.TrimRight(text, "\r\n")
}

// Token is like Password for a secret that cannot begin or end with a space.
func Token(text string) string { return strings.TrimSpace(Password(text)) }
