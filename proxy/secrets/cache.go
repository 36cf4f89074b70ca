// Package secrets loads a proxy's users and certificate from mounted Secrets, and follows their changes.
package secrets

import (
	"log/slog"
	"sync"
	"time"
)

// rereadAfter is the age at which get reads the directory again.
const rereadAfter = time.Second

// cache holds the last usable value that was read from a directory.
type cache[T any] struct {
	dir string
	// read returns nil if nothing is usable. It may return a value together with an error about the unusable parts.
	read func(dir string) (*T, error)
	log  *slog.Logger

	mu      sync.Mutex
	readAt  time.Time
	value   *T
	lastErr string
}

// newCache reads the directory for the first time. It fails only if nothing is usable.
func newCache[T any](dir string, read func(string) (*T, error), log *slog.Logger) (*cache[T], error) {
	c := &cache[T]{dir: dir, read: read, log: log}
	value, err := read(dir)
	if value == nil {
		return nil, err
	}
	c.store(value, err)
	return c, nil
}

func (c *cache[T]) get() *T {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.readAt) >= rereadAfter {
		c.store(c.read(c.dir))
	}
	return c.value
}

func (c *cache[T]) store(value *T, err error) {
	lastErr := ""
	if err != nil {
		lastErr = err.Error()
	}
	if lastErr != c.lastErr && lastErr != "" {
		c.log.Warn("part of a Secret cannot be used", "folder", c.dir, "error", err)
	}
	if value != nil {
		c.value = value
	}
	c.readAt, c.lastErr = time.Now(), lastErr
}
