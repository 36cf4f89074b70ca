package main

import "errors"

// Exit statuses of trace, doctor and audit.
const (
	exitWrong   = 1 // something is wrong
	exitUnasked = 2 // at least one gateway or agent could not be asked
)

// An unaskedError means that the command could not collect all of its facts. It makes the process exit with exitUnasked.
type unaskedError struct{ error }

func (e unaskedError) Unwrap() error { return e.error }

func exitStatus(err error) int {
	if errors.As(err, new(unaskedError)) {
		return exitUnasked
	}
	return exitWrong
}
