package main

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"testing"
)

// The scheduled job of the workflow takes its matrix from this list.
func TestTheListOfAreasIsComplete(t *testing.T) {
	t.Chdir("../..")
	var out bytes.Buffer
	c := areaCommand()
	c.SetArgs([]string{"--list"})
	c.SetOut(&out)
	if err := c.Execute(); err != nil {
		t.Fatal(err)
	}
	var got, want []string
	if err := json.Unmarshal(out.Bytes(), &got); err != nil {
		t.Fatalf("%v: %s", err, &out)
	}
	for _, name := range regexp.MustCompile(`(?m)^- name: (\S+)`).FindAllSubmatch(areasFile, -1) {
		want = append(want, string(name[1]))
	}
	if !slices.Equal(got, want) || !slices.Contains(got, "breaks") {
		t.Errorf("got %v, want %v with breaks", got, want)
	}
	workflow, err := os.ReadFile(".github/workflows/ci.yaml")
	if err != nil || !bytes.Contains(workflow, []byte("./e2e/checks area --list")) {
		t.Errorf("the workflow does not use the list of areas: %v", err)
	}
}
