package main

import (
	"encoding/json"
	"io"
)

// printJSON prints a command's answer for -o json.
func printJSON(w io.Writer, answer any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(answer)
}
