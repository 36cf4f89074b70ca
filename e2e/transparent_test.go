package e2e

// The tests TestTransparent… are differential: they do the same thing directly and through Sallyport, and
// compare what the applications observe. This file has what they share.

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const seedsVariable = "SALLYPORT_SEEDS"

// seeds returns the seeds that SALLYPORT_SEEDS gives as FIRST-LAST or as one number, or else a short fixed list.
func seeds(t *testing.T) []uint64 {
	t.Helper()
	const most = 100_000
	given := os.Getenv(seedsVariable)
	if given == "" {
		return []uint64{1, 2, 3, 4, 5, 6}
	}
	from, to, isRange := strings.Cut(given, "-")
	if !isRange {
		to = from
	}
	first, errFirst := strconv.ParseUint(from, 10, 63)
	last, errLast := strconv.ParseUint(to, 10, 63)
	if errFirst != nil || errLast != nil || last < first || last-first >= most {
		t.Fatalf("%s=%s: give one number, or FIRST-LAST for at most %d seeds", seedsVariable, given, most)
	}
	var all []uint64
	for seed := first; seed <= last; seed++ {
		all = append(all, seed)
	}
	return all
}

// difference is a way in which an application can tell, by design, that Sallyport is in the path.
// Its text is the first cell of its row in docs/start/developers.md.
type difference string

// intended is the one list of such differences. A comparison may excuse nothing else.
var intended []difference

// intend adds a difference to the list. Call it at package level, next to the comparison that excuses it:
//
//	var shorterTTL = intend("DNS TTL")
func intend(name string) difference {
	intended = append(intended, difference(name))
	return difference(name)
}

// The manual's tables with the heading "Difference" have one row for each intended difference, and no other.
func TestTransparentDifferencesAreInTheManual(t *testing.T) {
	t.Parallel()
	const file = "../docs/start/developers.md"
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var rows []difference
	for _, table := range regexp.MustCompile(`(?m)^\| Difference \|.*\n.*\n((?:\|.*\n)+)`).FindAllStringSubmatch(string(page), -1) {
		for row := range strings.Lines(table[1]) {
			rows = append(rows, difference(strings.TrimSpace(strings.Split(row, "|")[1])))
		}
	}
	count := func(all []difference, d difference) int {
		return len(slices.DeleteFunc(slices.Clone(all), func(other difference) bool { return other != d }))
	}
	for _, d := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(intended, rows)))) {
		if inSuite, inManual := count(intended, d), count(rows, d); inSuite != 1 || inManual != 1 {
			t.Errorf("%q is listed %d times in the suite and %d times in %s, want once in each", d, inSuite, inManual, file)
		}
	}
}
