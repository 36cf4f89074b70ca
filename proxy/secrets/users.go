package secrets

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/credential"
	"github.com/sallyport/sallyport/internal/safefile"
)

// maxPasswordBytes is the maximum size of a password file, in bytes. SOCKS5 allows only 255.
const maxPasswordBytes = 1 << 10

// Keys of a Secret of type kubernetes.io/basic-auth.
const (
	basicName     = "username"
	basicPassword = "password"
)

// Users holds the names and passwords that a proxy accepts. It follows changes of their files.
type Users struct{ cache *cache[passwords] }

// passwords maps names to hashed passwords. Hashes have one length, so comparing them takes constant time.
type passwords map[string][sha256.Size]byte

// OpenUsers loads the users from a directory, such as a mounted Secret. Each file is named after a user and holds the
// password. A directory with a file username or password describes one user, and its other files are ignored.
func OpenUsers(folder string, log *slog.Logger) (*Users, error) {
	c, err := newCache(folder, readUsers, log)
	switch {
	case err != nil:
		return nil, err
	// The directory has no valid user, and lastErr says why.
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

// readUsers returns the valid users in the directory, and an error about the invalid ones. If a read has failed and no user was
// found, it returns nil, and the cache keeps the last users. A readable Secret without users gives an empty map, which admits
// nobody.
func readUsers(folder string) (*passwords, error) {
	texts, err := readFolder(folder)
	for range 2 { // the kubelet may have swapped the directory during the read
		if errors.Is(err, fs.ErrNotExist) {
			texts, err = readFolder(folder)
		}
	}
	texts, basicErr := basicAuth(texts)
	errs := []error{err, basicErr}
	users := passwords{}
	for name, password := range texts {
		switch {
		case strings.Contains(name, ":"):
			errs = append(errs, fmt.Errorf("user %q: HTTP does not allow a colon in a user name: choose another", name))
		case password == "":
			errs = append(errs, fmt.Errorf("user %q: the password is empty or unreadable: give one", name))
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

// basicAuth returns the one user of a kubernetes.io/basic-auth Secret, and the keys of any other Secret unchanged. A mounted
// Secret does not show its type. Kubernetes requires only one of the two keys and allows further keys, so either key marks the
// Secret as basic-auth. Otherwise its keys would become users: the key username, say, with the user's name as its password.
func basicAuth(texts map[string]string) (map[string]string, error) {
	name, hasName := texts[basicName]
	password, hasPassword := texts[basicPassword]
	if !hasName && !hasPassword {
		return texts, nil
	}
	if name == "" {
		return nil, fmt.Errorf("key %s: missing or empty, and a basic-auth Secret needs it: set it to the user's name", basicName)
	}
	var err error
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(texts)), func(key string) bool { return key == basicName || key == basicPassword })
	if len(others) > 0 {
		err = fmt.Errorf("keys %q: ignored, because a Secret with the key %s describes one user: for several users, name each key after its user", others, basicName)
	}
	return map[string]string{name: password}, err
}

// readFolder returns the text of each file, without what editors and echo add to it, such as a final newline. An unreadable file
// has the empty text.
func readFolder(folder string) (map[string]string, error) {
	entries, err := os.ReadDir(folder)
	errs := []error{err}
	texts := map[string]string{}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "..") { // the kubelet's own entries
			continue
		}
		text, err := safefile.Read(filepath.Join(folder, e.Name()), maxPasswordBytes)
		if err != nil {
			errs, text = append(errs, err), nil
		}
		texts[e.Name()] = credential.Password(string(text))
	}
	return texts, errors.Join(errs...)
}
