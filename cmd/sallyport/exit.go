package main

import "errors"

// Exit statuses of trace, doctor and audit.
const (
	exitProblemFound = 1 // something is wrong
	exitIncomplete   = 2 // at least one gateway or agent could not be asked
)

// An incompleteError means that the command could not collect all of its facts. It makes the process exit with exitIncomplete.
type incompleteError struct{ error }

func (e incompleteError) Unwrap() error { return e.error }

func exitStatus(err error) int {
	if errors.As(err, new(incompleteError)) {
		return exitIncomplete
	}
	return exitProblemFound
}
