package objects

import (
	"fmt"

	"golang.org/x/net/publicsuffix"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// publicSuffixWildcards returns an error for each wildcard hostname directly under a public suffix, such as *.co.uk. The API
// server cannot check this: it has no list of public suffixes. Only the list's ICANN section counts, so a wildcard under a
// company's suffix, such as *.github.io, is allowed.
func publicSuffixWildcards(all []v1alpha1.Destination) (errs field.ErrorList) {
	for i, d := range all {
		domain, depth := cluster.CutWildcard(d.Host)
		if depth == cluster.NoWildcard {
			continue
		}
		if suffix, icannManaged := publicsuffix.PublicSuffix(domain); icannManaged && suffix == domain {
			errs = append(errs, field.Invalid(field.NewPath("spec", "destinations").Index(i).Child("host"), d.Host,
				fmt.Sprintf("is too wide, because anyone can register a name under %s: write the partner's own domain, such as *.partner.%[1]s", domain)))
		}
	}
	return errs
}
