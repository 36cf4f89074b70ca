// Package credential removes from credentials what editors, shells and `kubectl create secret --from-file` add to them.
package credential

import "strings"

// Password returns the text without a byte order mark and line endings. Spaces may be part of a password.
func Password(text string) string {
	return strings.TrimRight(strings.TrimPrefix(text, "\ufeff"), "\r\n")
}

// Token is like Password for a secret that cannot begin or end with a space.
func Token(text string) string { return strings.TrimSpace(Password(text)) }
