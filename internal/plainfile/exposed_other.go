//go:build !linux

package plainfile

// Exposed returns false: only the programs on Linux nodes read secrets from files.
func Exposed(string) bool { return false }
