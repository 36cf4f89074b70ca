package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/escape"
	"github.com/sallyport/sallyport/internal/netlink"
)

// Statement is a part of an nftables rule: a match, or an action. A rule ends at the first match that fails. The nil
// Statement does nothing.
type Statement []step

// MaxOffset is the largest offset in a header at which a rule can begin to read before Linux 6.18 (net/netfilter/nft_payload.c).
// The encoder refuses a larger one on every kernel, so that all tests see the limit.
const MaxOffset = 255

// step is one of the kernel's expressions. Exactly one field is set.
type step struct {
	library         expr.Any // encoded by google/nftables
	custom          *customExpression
	anonymousLookup *anonymousLookup
	alternatives    *alternatives
}

// customExpression is an expression that google/nftables does not have.
type customExpression struct {
	name       string
	attributes func(*netlink.Request)
}

// anonymousLookup is a lookup in an anonymous set, which belongs to its rule.
type anonymousLookup struct {
	set      Set
	elements []Element
	lookup   expr.Lookup
}

// alternatives is a statement that needs a kernel build option (CONFIG_…), and its substitute for kernels without that option.
type alternatives struct {
	option                string
	preferred, substitute Statement
}

// All joins statements.
func All(statements ...Statement) Statement { return slices.Concat(statements...) }

func fromExprs(expressions ...expr.Any) Statement {
	s := make(Statement, len(expressions))
	for i, x := range expressions {
		s[i].library = x
	}
	return s
}

func custom(name string, attributes func(*netlink.Request)) Statement {
	return Statement{{custom: &customExpression{name, attributes}}}
}

// options returns the kernel options for whose absence the statement has a substitute.
func (s Statement) options() (names []string) {
	for _, step := range s {
		if step.alternatives != nil {
			names = append(names, step.alternatives.option)
		}
	}
	return names
}

// Comment returns a comment that identifies the rule on every kernel: a hash of its encoding, followed by why, the rule's
// purpose. The comment is cut off at 120 bytes.
func (s Statement) Comment(f Family, why string) string {
	e := &encoder{table: Table{Family: f}}
	e.Append(e.expressions(s)...)
	sum := sha256.Sum256(e.Bytes())
	comment := hex.EncodeToString(sum[:6])
	if why != "" {
		comment += " " + strings.ReplaceAll(why, `"`, "'")
	}
	return escape.Brief(comment, 120)
}

// expressions returns the encoded expressions of a rule. It adds the messages of the rule's own sets to the batch.
func (e *encoder) expressions(s Statement) []byte {
	var list netlink.Request
	for _, step := range s {
		switch {
		case step.alternatives != nil && e.missingOptions[step.alternatives.option]:
			list.Append(e.expressions(step.alternatives.substitute)...)
		case step.alternatives != nil:
			list.Append(e.expressions(step.alternatives.preferred)...)
		case step.anonymousLookup != nil:
			set, lookup := step.anonymousLookup.set, step.anonymousLookup.lookup
			set.Name, set.anonymous, set.Size = "__set%d", true, len(step.anonymousLookup.elements) // the kernel fills in a number
			// A set whose values are chains is a verdict map.
			if set.Chains {
				set.Name = "__map%d"
			}
			set.id = e.set(set)
			e.elements(unix.NFT_MSG_NEWSETELEM, set, step.anonymousLookup.elements)
			lookup.SetName, lookup.SetID = set.Name, set.id
			list.Append(e.expressions(fromExprs(&lookup))...)
		case step.custom != nil:
			element := list.Nest(unix.NFTA_LIST_ELEM)
			list.PutText(unix.NFTA_EXPR_NAME, step.custom.name)
			data := list.Nest(unix.NFTA_EXPR_DATA)
			step.custom.attributes(&list)
			list.Close(data)
			list.Close(element)
		default:
			if read, is := step.library.(*expr.Payload); is && read.Offset > MaxOffset {
				e.fail(fmt.Errorf("a rule reads a packet at offset %d, and the limit is %d", read.Offset, MaxOffset))
			}
			encoded, err := expr.Marshal(byte(e.table.Family), step.library)
			e.fail(err)
			list.Put(unix.NFTA_LIST_ELEM|unix.NLA_F_NESTED, encoded...)
		}
	}
	return list.Bytes()
}
