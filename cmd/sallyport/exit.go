package main

import (
	"errors"
	"fmt"
)

// Exit statuses of trace, doctor, audit and check.
const (
	exitProblemFound = 1 // something is wrong
	exitIncomplete   = 2 // at least one gateway or agent could not be asked
	exitHarmful      = 3 // a previewed change is valid, and takes a VIP from a pod or blocks it
)

// errHarmful makes the process exit with exitHarmful, and adds no message.
var errHarmful = fmt.Errorf("the change is harmful: %w", errAlreadyPrinted)

// An incompleteError means that the command could not collect all of its facts. It makes the process exit with exitIncomplete.
type incompleteError struct{ error }

func (e incompleteError) Unwrap() error { return e.error }

func exitStatus(err error) int {
	if errors.Is(err, errHarmful) {
		return exitHarmful
	}
	if errors.As(err, new(incompleteError)) {
		return exitIncomplete
	}
	return exitProblemFound
}
