package gossip

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"
)

// memberlistSource returns the code of the version in go.mod, without its tests.
func memberlistSource(t *testing.T) string {
	dir, err := exec.Command("go", "list", "-f", "{{.Dir}}", "github.com/hashicorp/memberlist").Output()
	if err != nil {
		t.Fatalf("find memberlist: %v", err)
	}
	files, _ := filepath.Glob(filepath.Join(strings.TrimSpace(string(dir)), "*.go"))
	var source strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(file, "_test.go") {
			source.Write(text)
		}
	}
	return source.String()
}

// Some of these lines need a peer with another version of memberlist, so no test can provoke them.
func TestMemberlistStillLogsTheLinesThatAreParsed(t *testing.T) {
	source := memberlistSource(t)
	for _, text := range []string{
		wrongKeyText,
		`"from=%s"`,
		"remote state is not encrypted",
		"[ERR] memberlist: Decrypt packet failed: %v %s",
		"[ERR] memberlist: discarding stream with unacceptable label %q: %s",
		"[ERR] memberlist: discarding packet with unacceptable label %q: %s",
		"protocol version (%d) is incompatible",
		"[WARN] memberlist: Was able to connect to %s over TCP but UDP probes failed",
		"[ERR] memberlist: Conflicting address for",
		"[WARN] memberlist: Got ping for unexpected node",
	} {
		if !strings.Contains(source, text) {
			t.Errorf("memberlist no longer has the text %q: update reportKnownWarning", text)
		}
	}
}

func TestMemberlistStillNumbersItsPingsByTheRandomizedCounter(t *testing.T) {
	list := new(memberlist.Memberlist)
	counter := reflect.ValueOf(list).Elem().FieldByName("sequenceNum")
	if counter.Kind() != reflect.Uint32 || !strings.Contains(memberlistSource(t), "return atomic.AddUint32(&m.sequenceNum, 1)") {
		t.Fatal("memberlist no longer numbers its pings by the uint32 sequenceNum: update randomizeSequence")
	}
	seen := map[uint64]bool{}
	for range 3 {
		randomizeSequence(list)
		seen[counter.Uint()] = true
	}
	if len(seen) == 1 {
		t.Errorf("the counter is always %d", counter.Uint())
	}
}
