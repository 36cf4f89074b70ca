package secrets

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/sallyport/sallyport/internal/plainfile"
)

// mostPassword is how long a password may be; SOCKS5 takes 255 characters.
const mostPassword = 1 << 10

// Keys of a Secret of type kubernetes.io/basic-auth.
const (
	basicName     = "username"
	basicPassword = "password"
)

// Users holds the names and passwords that a proxy accepts. It follows changes of their files.
type Users struct{ cache *cache[passwords] }

// passwords maps names to hashed passwords. Hashes have one length, so comparing them takes constant time.
type passwords map[string][sha256.Size]byte

// OpenUsers loads the users from a folder, such as a mounted Secret. Each file is named after a user and holds the
// password. A folder with only the files username and password describes one user.
func OpenUsers(folder string, log *slog.Logger) (*Users, error) {
	c, err := newCache(folder, readUsers, log)
	switch {
	case err != nil:
		return nil, err
	case len(*c.value) == 0:
		return nil, errors.New(c.lastErr)
	}
	return &Users{c}, nil
}

// Verify reports whether a user with this name and password exists.
func (u *Users) Verify(name, password string) bool {
	want, known := (*u.cache.get())[name]
	have := sha256.Sum256([]byte(password))
	return subtle.ConstantTimeCompare(want[:], have[:]) == 1 && known
}

// readUsers returns nil, which keeps the last users, only if a read failed and no user was found. A Secret without
// users admits nobody.
func readUsers(folder string) (*passwords, error) {
	texts, err := readFolder(folder)
	for range 2 { // the kubelet may have swapped the folder during the read
		if errors.Is(err, fs.ErrNotExist) {
			texts, err = readFolder(folder)
		}
	}
	if name := texts[basicName]; name != "" && texts[basicPassword] != "" && len(texts) == 2 {
		texts = map[string]string{name: texts[basicPassword]}
	}
	errs := []error{err}
	users := passwords{}
	for name, password := range texts {
		switch {
		case strings.Contains(name, ":"):
			errs = append(errs, fmt.Errorf("user %q: HTTP has no names with a colon: take another", name))
		case password == "":
			errs = append(errs, fmt.Errorf("user %q: the password is empty: give one", name))
		default:
			users[name] = sha256.Sum256([]byte(password))
		}
	}
	if len(users) == 0 {
		errs = append(errs, fmt.Errorf("%s has no user: give a Secret whose keys are names and whose values are passwords", folder))
		if unread := (*fs.PathError)(nil); errors.As(err, &unread) {
			return nil, errors.Join(errs...)
		}
	}
	return &users, errors.Join(errs...)
}

// readFolder returns the text of each file, without the final newline that editors and echo add.
func readFolder(folder string) (map[string]string, error) {
	entries, err := os.ReadDir(folder)
	errs := []error{err}
	texts := map[string]string{}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "..") { // the kubelet's own entries
			continue
		}
		text, err := plainfile.Read(filepath.Join(folder, e.Name()), mostPassword)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		texts[e.Name()] = strings.TrimSuffix(strings.TrimSuffix(string(text), "\n"), "\r")
	}
	return texts, errors.Join(errs...)
}
