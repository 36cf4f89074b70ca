package search

import "os"

// marker is an empty file that tells the next agent one fact.
type marker struct {
	file   string
	exists bool
}

func newMarker(file string) marker {
	_, err := os.Stat(file)
	return marker{file: file, exists: err == nil}
}

// set does not try again after an error.
func (m *marker) set(exists bool) error {
	if m.file == "" || exists == m.exists {
		return nil
	}
	if m.exists = exists; exists {
		return os.WriteFile(m.file, nil, 0o600)
	}
	return os.Remove(m.file)
}
