// Package spelling suggests the name that a misspelt name is closest to. It is pure.
package spelling

// Nearest returns the known name that a word was most likely meant to be: the first with the smallest edit distance. It
// returns "" if that takes more edits than a quarter of the word's length, or more than one for a short word.
func Nearest(word string, known []string) string {
	nearest, least := "", max(1, len(word)/4)+1
	for _, name := range known {
		if max(len(word)-len(name), len(name)-len(word)) >= least {
			continue
		}
		if d := distance(word, name); d < least {
			nearest, least = name, d
		}
	}
	return nearest
}

// distance returns the restricted Damerau-Levenshtein distance: the fewest insertions, deletions, substitutions and
// swaps of adjacent letters, with no letter swapped twice.
func distance(a, b string) int {
	// row[j] is the distance between a[:i] and b[:j]. The two earlier rows are those for i-2 and i-1.
	var secondLastRow, lastRow []int
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		secondLastRow, lastRow, row = lastRow, row, make([]int, len(b)+1)
		row[0] = i
		for j := 1; j <= len(b); j++ {
			substitution := lastRow[j-1]
			if a[i-1] != b[j-1] {
				substitution++
			}
			row[j] = min(substitution, lastRow[j]+1, row[j-1]+1)
			areSwapped := func() bool { return a[i-1] == b[j-2] && a[i-2] == b[j-1] }
			if i > 1 && j > 1 && areSwapped() {
				row[j] = min(row[j], secondLastRow[j-2]+1)
			}
		}
	}
	return row[len(b)]
}
