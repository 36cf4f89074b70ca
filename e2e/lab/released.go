package lab

// StartOf starts the program of another version than the lab's on node j. It finds the programs in its own folder first.
func (l *Lab) StartOf(binary string, role Role, j int, args ...string) (*Program, error) {
	// The lab's own program, which follows, gives way to it.
	return l.start(role, j, []string{"sh", "-c", `shift; PATH=${0%/*}:$PATH exec "$0" "$@"`, binary}, args)
}
