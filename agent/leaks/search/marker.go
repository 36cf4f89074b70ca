package search

import "os"

// marker is a flag that survives a restart of the agent. It is stored as the existence of an empty file.
type marker struct {
	file   string
	exists bool
}

func newMarker(file string) marker {
	_, err := os.Stat(file)
	return marker{file: file, exists: err == nil}
}

// set creates or removes the file. After an error, a call with the same value does not try again.
func (m *marker) set(exists bool) error {
	if m.file == "" || exists == m.exists {
		return nil
	}
	if m.exists = exists; exists {
		return os.WriteFile(m.file, nil, 0o600)
	}
	return os.Remove(m.file)
}
