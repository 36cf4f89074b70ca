package nft

import "strings"

// Sallyport writes its tables over netlink, where any name is valid. But the output of "nft list ruleset" must load again,
// so the names of chains, sets and counters have to suit nft's parser.

// mayBeKeyword reports whether the name is purely alphanumeric, so that some version of nft may parse it as a keyword, such
// as drop or last.
func mayBeKeyword(name string) bool {
	return name != "" && !strings.ContainsFunc(name, notAlphanumeric)
}

// parsesUnquoted reports whether nft accepts the name without quotes: [a-zA-Z_][a-zA-Z0-9_./-]*
func parsesUnquoted(name string) bool {
	return name != "" && !strings.ContainsRune("0123456789./-", rune(name[0])) &&
		!strings.ContainsFunc(name, func(r rune) bool { return notAlphanumeric(r) && !strings.ContainsRune("_./-", r) })
}

func notAlphanumeric(r rune) bool {
	isLower := 'a' <= r && r <= 'z'
	isCapital := 'A' <= r && r <= 'Z'
	isDigit := '0' <= r && r <= '9'
	return !isLower && !isCapital && !isDigit
}

// objectName turns a name from a netfilter.Table into one that nft can parse. A possible keyword gets a leading underscore,
// and the colons of an IPv6 address become underscores.
func objectName(name string) string {
	if mayBeKeyword(name) {
		return "_" + name
	}
	return strings.ReplaceAll(name, ":", "_")
}

// modelName removes the underscore that objectName put before a counter's name. The result is the name from the
// netfilter.Table, because Table.Validate rejects a counter whose own name begins with an underscore.
func modelName(name string) string { return strings.TrimPrefix(name, "_") }
