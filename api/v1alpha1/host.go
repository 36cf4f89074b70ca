package v1alpha1

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"

	"golang.org/x/net/idna"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

const maxHost = 253 // RFC 1035, 2.3.4

// host matches a valid hostname. The CRD's schema has the same pattern.
var host = regexp.MustCompile(`^([*]{1,2}[.][a-z0-9_-]{1,63}[.])?([a-z0-9_-]{1,63}[.])*[a-z0-9_-]{0,62}[a-z][a-z0-9_-]{0,62}$`)

func validHost(s string) bool {
	return len(s) <= maxHost && strings.Contains(s, ".") && host.MatchString(s)
}

func validateHost(path *field.Path, s string) field.ErrorList {
	if validHost(s) {
		return nil
	}
	return field.ErrorList{field.Invalid(path, s, cureOfHost(s))}
}

// cureOfHost suggests a fix for an invalid hostname, such as a URL or an IP address.
func cureOfHost(s string) string {
	if addr, err := netip.ParseAddr(s); err == nil && addr.Zone() == "" {
		return fmt.Sprintf("is an address: write cidr: %s", netip.PrefixFrom(addr, addr.BitLen()))
	}
	if p, err := netip.ParsePrefix(s); err == nil {
		return fmt.Sprintf("is a CIDR: write cidr: %s", p.Masked())
	}
	rest := s
	if _, behind, url := strings.Cut(s, "://"); url {
		rest = behind
	}
	name, _, path := strings.Cut(rest, "/")
	name, port, ported := strings.Cut(name, ":")
	meant := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(name)), ".")
	if ascii, err := idna.Lookup.ToASCII(meant); err == nil {
		meant = ascii
	}
	domain := strings.TrimLeft(meant, "*.")
	wildcard := strings.TrimSuffix(meant, domain)
	switch {
	case wildcard != "" && !strings.Contains(domain, "."):
		return "would match a whole top-level domain: leave at least two labels after the wildcard, such as *.pay.example"
	case strings.Contains(domain, "*") || wildcard != "" && !strings.HasSuffix(wildcard, "."):
		return "a wildcard stands for whole labels, and comes first: write *.pay.example for one label, or **.pay.example for one or more"
	case wildcard == "." && validHost(domain):
		return fmt.Sprintf("begins with a dot: write **.%s for all names under it, and %[1]s as another destination for the domain itself", domain)
	case wildcard != "" && !validHost(meant) && validHost(domain):
		return fmt.Sprintf("has more than one wildcard: write **.%s, which matches one or more labels", domain)
	case !validHost(meant):
		return "not a fully qualified hostname: write one such as api.partner.example"
	case rest != s || path:
		return "is a URL, not a hostname: write " + meant
	case ported:
		return fmt.Sprintf("has a port: write host: %s, and ports: [{port: %s}]", meant, port)
	case strings.HasSuffix(s, "."):
		return "has a trailing dot: write " + meant
	}
	return "write " + meant
}
