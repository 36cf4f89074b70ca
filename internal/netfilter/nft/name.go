package nft

import "strings"

// bare reports whether some version of nft may take the name for a keyword, such as drop, dst or last.
func bare(name string) bool { return name != "" && !strings.ContainsFunc(name, notAlphanumeric) }

// readable reports whether nft's scanner takes the name without quotes: [a-zA-Z_][a-zA-Z0-9_./-]*
func readable(name string) bool {
	return name != "" && !strings.ContainsRune("0123456789./-", rune(name[0])) &&
		!strings.ContainsFunc(name, func(r rune) bool { return notAlphanumeric(r) && !strings.ContainsRune("_./-", r) })
}

func notAlphanumeric(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9')
}

// objectName turns a name of the model into one that nft can read. A possible keyword gets a leading underscore, and
// the colons of an IPv6 address become underscores.
func objectName(name string) string {
	if bare(name) {
		return "_" + name
	}
	return strings.ReplaceAll(name, ":", "_")
}

// modelName removes the underscore that objectName put before a counter's name. Validate refuses counters whose own
// name begins with one.
func modelName(name string) string { return strings.TrimPrefix(name, "_") }
