package conntrack

// Find is Writer.Find with a socket of its own, in the calling thread's network namespace.
func Find(reply Tuple, zone uint16) (Entry, error) {
	w, err := NewWriter()
	if err != nil {
		return Entry{}, err
	}
	defer w.Close()
	return w.Find(reply, zone)
}
