package steer

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	nf "github.com/sallyport/sallyport/netfilter"
)

// searcher goes through the chains of search as the kernel does.
type searcher struct {
	first  nf.GotoByByte
	chains map[string][]nf.Rule
}

const nameAt = 20

func newSearcher(t rapid.TB, hosts []string) searcher {
	first, chains := search(hosts, nameAt, "asked-tcp-timed", nf.Rule{Action: nf.Drop{}})
	if err := (&nf.Table{Name: TableName, Chains: chains}).Validate(); err != nil {
		t.Fatal(err)
	}
	s := searcher{first, map[string][]nf.Rule{}}
	for _, c := range chains {
		s.chains[c.Name] = c.Rules
	}
	return s
}

// ask returns whether a question for the name is found, and how many rules it meets.
func (s searcher) ask(name string) (found bool, met int) {
	packet := slices.Concat(make([]byte, nameAt), nf.Question{Name: name}.Wire(), []byte{0, 1, 0, 1})
	lower := bytes.ToLower(packet)
	for rules := []nf.Rule{{Action: s.first}}; len(rules) > 0; met++ {
		r := rules[0]
		rules = rules[1:]
		if next, is := r.Action.(nf.GotoByByte); is {
			if next.At < len(packet) && next.To[int(packet[next.At])] != "" {
				rules = s.chains[next.To[int(packet[next.At])]]
			}
		} else if q := r.Match.Asks; q.At < len(packet) && bytes.HasPrefix(lower[q.At:], q.Wire()) {
			found = true
		}
	}
	return found, met
}

func TestTheHostsAreFoundAndNoOtherName(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		// Few letters, so that names are alike.
		name := rapid.StringMatching(`[az1]{1,2}(\.[az1]{1,2}){1,2}`)
		hosts := rapid.SliceOfN(name, 30, 100).Draw(t, "hosts")
		for _, behind := range rapid.SliceOfN(name, 0, 12).Draw(t, "wildcards") {
			hosts = append(hosts, "*."+behind)
		}
		s := newSearcher(t, hosts)
		asked := rapid.SliceOfN(name, 30, 30).Draw(t, "others")
		for _, host := range hosts {
			asked = append(asked, strings.Replace(host, "*", "a", 1), strings.Replace(host, "*", strings.Repeat("z", maxLabelLength), 1), "a.a."+host, host+".a")
		}
		for _, name := range asked {
			_, behind, _ := strings.Cut(name, ".")
			want := slices.Contains(hosts, name) || slices.Contains(hosts, "*."+behind)
			for _, spelt := range []string{name, strings.ToUpper(name)} {
				if found, _ := s.ask(spelt); found != want {
					t.Fatalf("%s is found: %t, want %t", spelt, found, want)
				}
			}
		}
	})
}

func TestAWildcardIsFoundBehindALabelOfEveryLength(t *testing.T) {
	s := newSearcher(t, []string{"api.partner.example", "*.pay.example"})
	for n := 1; n <= 63; n++ {
		if found, _ := s.ask(strings.Repeat("x", n) + ".pay.example"); !found {
			t.Errorf("it is not found behind %d bytes", n)
		}
	}
}

func TestAQuestionMeetsFewOfManyNames(t *testing.T) {
	for _, form := range []string{"api.p%d.example", "h%d.partner.example"} {
		var hosts []string
		for i := range 500 {
			hosts = append(hosts, fmt.Sprintf(form, i))
		}
		s := newSearcher(t, append(hosts, "*.partner.example"))
		for _, host := range hosts {
			if found, met := s.ask(host); !found || met > 2*fewNames {
				t.Fatalf("%s is found: %t, by %d rules", host, found, met)
			}
		}
	}
}
