//go:build !linux

package safefile

// Exposed reports, on Linux, whether other users can read a secret's file. Here it returns false, because only the programs on
// Linux nodes read secrets from files.
func Exposed(string) bool { return false }
