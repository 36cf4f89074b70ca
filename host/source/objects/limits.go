package objects

import (
	"fmt"
	"net/netip"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// Limits of one pod or namespace. A user who may create pods in one namespace must not be able to use up every
// gateway's time and memory. The limits are far above real use; Kubernetes itself admits 1.5 MB of labels.
const (
	MostLabelBytes      = 64 << 10
	MostAnnotationBytes = 4 << 10 // of the annotation that names routes
	MostAnnotationNames = 64
)

// MostDestinationRanges limits the address and port ranges that a route's destinations expand to. Each range is an nftables set
// element on every node, where 16,000 take 2 s to load and ten times as many take a minute. The limit is checked here and not
// in the API's validation, which must never begin to reject a route that is already stored.
const MostDestinationRanges = 16 << 10

// tooManyRanges returns an error if the destinations expand to more than MostDestinationRanges.
func tooManyRanges(all []cluster.Destination) field.ErrorList {
	if countRanges(all) <= MostDestinationRanges {
		return nil
	}
	return field.ErrorList{field.Forbidden(field.NewPath("spec", "destinations"), fmt.Sprintf(
		"exceptions and ports split the destinations into more than %d ranges (9 exceptions and 10 ports make 100): list fewer", MostDestinationRanges))}
}

// countRanges estimates how many nftables set elements the destinations need. A destination counts as one address range, plus
// one for each exception or other destination inside it. That number is multiplied by its ports. For example, 10.0.0.0/8 with
// two exceptions and four ports counts as 3 × 4 = 12.
func countRanges(all []cluster.Destination) (n int) {
	for _, whole := range all {
		ranges := 0
		for _, d := range all {
			for _, cut := range append([]netip.Prefix{d.CIDR}, d.Except...) {
				if cut.Bits() >= whole.CIDR.Bits() && whole.CIDR.Contains(cut.Addr()) {
					ranges++
				}
			}
		}
		n += ranges * max(1, len(whole.Ports))
	}
	return n
}

// clearOversized clears the labels or the annotation if they exceed a limit, and returns errors that leave out the oversized
// values.
func clearOversized(labels *map[string]string, annotation *string) (errs field.ErrorList) {
	if n := labelBytes(*labels); n > MostLabelBytes {
		*labels = nil
		errs = append(errs, field.Forbidden(field.NewPath("metadata", "labels"),
			fmt.Sprintf("has %d bytes of labels, and the limit is %d: remove some", n, MostLabelBytes)))
	}
	path := field.NewPath("metadata", "annotations").Key(v1alpha1.RoutesAnnotation)
	switch names := strings.Count(*annotation, ",") + 1; {
	case len(*annotation) > MostAnnotationBytes:
		errs = append(errs, field.Forbidden(path, fmt.Sprintf("has %d bytes, and the limit is %d: list fewer routes", len(*annotation), MostAnnotationBytes)))
	case names > MostAnnotationNames:
		errs = append(errs, field.Forbidden(path, fmt.Sprintf("lists %d routes, and the limit is %d", names, MostAnnotationNames)))
	default:
		return errs
	}
	*annotation = ""
	return errs
}

func labelBytes(labels map[string]string) (n int) {
	for k, v := range labels {
		n += len(k) + len(v)
	}
	return n
}
