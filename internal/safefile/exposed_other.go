//go:build !linux

package safefile

// Exposed returns false: only the programs on Linux nodes read secrets from files.
func Exposed(string) bool { return false }
