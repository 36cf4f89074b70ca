package mover

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/credential"
	"github.com/sallyport/sallyport/internal/escape"
	"github.com/sallyport/sallyport/vip"
)

// The mover program (--mover) assigns a VIP to this host in a cloud's API. Its output ends up in the log and the status. It may
// contain the cloud's credentials, so it is redacted and shortened first.

const (
	// maxOutput is how much of the program's output is kept and searched for credentials. The rest is discarded.
	maxOutput = 64 << 10
	// maxShown is how much of it goes into the log and the status.
	maxShown = 600
	// shortestSecret is the least length of a value that is redacted. Otherwise a value such as "true" would be replaced
	// wherever it occurs.
	shortestSecret = 8
)

// output keeps the beginning of what is written to it.
type output struct {
	kept      []byte
	truncated bool
}

func (o *output) Write(p []byte) (int, error) {
	n := min(len(p), maxOutput-len(o.kept))
	o.kept, o.truncated = append(o.kept, p[:n]...), o.truncated || n < len(p)
	return len(p), nil
}

// line returns the output as one short line. It redacts before it shortens, because half of a secret matches nothing.
func (o *output) line(redact func(string) string) string {
	words := strings.Fields(redact(string(o.kept)))
	if o.truncated && len(words) > 0 {
		words[len(words)-1] = "..." // the cut-off word may be half of a secret
	}
	return escape.Brief(strings.Join(words, " "), maxShown)
}

// warnings is like line, but has only the lines that begin with vip.WarningPrefix.
func (o *output) warnings(redact func(string) string) string {
	only := output{truncated: o.truncated}
	for line := range strings.Lines(redact(string(o.kept))) {
		if text, is := strings.CutPrefix(line, vip.WarningPrefix); is {
			only.kept = append(only.kept, text...)
		}
	}
	return only.line(redact)
}

var (
	// public matches the names of the environment variables that hold no secret. Any other variable may hold one, because the
	// keys of a Kubernetes Secret can have any name.
	public = regexp.MustCompile(`^(PATH|HOME|PWD|HOSTNAME|LANG|USER|LOGNAME|SHELL|TERM|NODE_NAME|NODE_IP|KUBERNETES_\w+|AWS_ROLE_ARN|AWS_ENDPOINT_URL\w*|\w+_(REGION|ENDPOINT|FILE))$`)
	// credentials matches the usual forms of secrets that are not in the environment, because the program reads them from files
	// or gets them from a server. These are HTTP headers, bearer tokens, a URL's user info, JWTs, AWS key IDs and long base64
	// strings. The three capture groups are prefixes that stay in the text.
	credentials = regexp.MustCompile(`(?i:(authorization: *|x-amz-security-token: *))[^\r\n'"]+|(?i:(bearer +))[^\s'"$]{8,}|(://)[^/\s@]+@` +
		`|\beyJ[\w-]+\.[\w.-]+|\b(?:AKIA|ASIA)[A-Z0-9]{16}\b|[\w+/=]{100,}|[\w+=]{40,}`)
)

// redactor returns a function that removes credentials from a text. It replaces the value of a variable in environ with $NAME.
func redactor(environ []string) func(string) string {
	var secrets [][2]string
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if public.MatchString(name) {
			continue
		}
		for line := range strings.Lines(value) {
			if line = credential.Token(line); len(line) >= shortestSecret {
				secrets = append(secrets, [2]string{line, "$" + name})
			}
		}
	}
	// The longest first, because one secret may begin with another.
	slices.SortStableFunc(secrets, func(a, b [2]string) int { return cmp.Compare(len(b[0]), len(a[0])) })
	var pairs []string
	for _, s := range secrets {
		pairs = append(pairs, s[:]...)
	}
	names := strings.NewReplacer(pairs...)
	return func(text string) string {
		return credentials.ReplaceAllString(names.Replace(text), "${1}${2}${3}[redacted]")
	}
}
