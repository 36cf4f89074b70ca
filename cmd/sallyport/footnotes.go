package main

import (
	"io"
	"slices"
	"strings"
)

// footnotes collects remarks that would make a table too wide, for printing below it. Rows with the same remark share one
// line.
type footnotes []footnote

type footnote struct {
	rows []string
	text string
}

func (f *footnotes) add(row string, texts ...string) {
	text := strings.Join(slices.DeleteFunc(texts, func(t string) bool { return t == "" }), "; ")
	if i := slices.IndexFunc(*f, func(n footnote) bool { return n.text == text }); i >= 0 {
		(*f)[i].rows = append((*f)[i].rows, row)
	} else if text != "" {
		*f = append(*f, footnote{[]string{row}, text})
	}
}

func (f *footnotes) print(w io.Writer) {
	if len(*f) > 0 {
		safePrintf(w, "\n")
	}
	for _, n := range *f {
		safePrintf(w, "%s: %s\n", strings.Join(n.rows, ", "), n.text)
	}
}
