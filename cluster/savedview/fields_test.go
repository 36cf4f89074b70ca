package savedview

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/released"
)

// The previous release rejects a view with an unknown field. After a rollback, its agent would steer nothing until it can read its
// source. testdata/fields has the fields that it reads. Do not add to that file.
func TestTheViewHasNoFieldThatThePreviousReleaseRejects(t *testing.T) {
	text, err := os.ReadFile("testdata/fields")
	if err != nil {
		t.Fatal(err)
	}
	known := strings.Split(string(text), "\n")
	for _, field := range released.Fields("view", reflect.TypeFor[saved]()) {
		if !slices.Contains(known, field) {
			t.Errorf("%s: the previous release rejects this field, so a rollback leaks: save it in appendix.go", field)
		}
	}
}
