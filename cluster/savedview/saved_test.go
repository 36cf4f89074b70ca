package savedview

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/released"
	"github.com/sallyport/sallyport/internal/atomicfile"
)

// notSaved are the fields of a Snapshot that a restored view lacks, each with the reason.
var notSaved = map[string]string{
	"Snapshot.APIServers":      "the agent reads them at its start, and the CNI plugin's settings keep them",
	"Snapshot.OneNode":         "the agent sets it",
	"Snapshot.Names":           "package names saves them",
	"Snapshot.PodPool":         "from the flags",
	"Snapshot.VIPZones":        "from the flags",
	"Snapshot.Blocks":          "from the flags",
	"Snapshot.NotInBlocks":     "from the flags",
	"Route.Sources":            "from the flags",
	"Route.Reported":           "only events depend on it",
	"Pod.Created":              "no rule depends on it",
	"Node.OVNShared":           "only a Problem depends on it",
	"Node.Outside":             "from the flags",
	"Service.Requested":        "only a Problem depends on it",
	"Service.DefaultNodePorts": "only check sets it",
	"Problem.Repeat":           "no source sets it",
	"Problem.Note":             "only check sets it",
	"Problem.Harm":             "no source sets it",
}

// whole returns a Snapshot in which every exported field has a value of its own, except for the unsaved ones.
func whole(t *testing.T) (s cluster.Snapshot) {
	var n byte
	var fill func(v reflect.Value)
	fill = func(v reflect.Value) {
		n = n%250 + 1
		addr := netip.AddrFrom4([4]byte{192, 0, 2, n})
		for _, value := range []any{addr, netip.PrefixFrom(addr, 32), netip.AddrPortFrom(addr, 443), time.Unix(int64(n), 0).UTC(), cluster.KindRoute.Named("a"), true} {
			if v.Type() == reflect.TypeOf(value) {
				v.Set(reflect.ValueOf(value))
				return
			}
		}
		switch {
		case v.CanInt():
			v.SetInt(int64(n))
		case v.CanUint():
			v.SetUint(uint64(n))
		case v.Kind() == reflect.String:
			v.SetString(fmt.Sprint("text-", n))
		case v.Kind() == reflect.Pointer:
			v.Set(reflect.New(v.Type().Elem()))
			fill(v.Elem())
		case v.Kind() == reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 2, 2))
			fill(v.Index(0))
			fill(v.Index(1))
		case v.Kind() == reflect.Map:
			key := reflect.New(v.Type().Key()).Elem()
			value := reflect.New(v.Type().Elem()).Elem()
			fill(key)
			fill(value)
			v.Set(reflect.MakeMap(v.Type()))
			v.SetMapIndex(key, value)
		case v.Kind() == reflect.Struct:
			for field, value := range v.Fields() {
				if field.IsExported() && notSaved[v.Type().Name()+"."+field.Name] == "" {
					fill(value)
				}
			}
		default:
			t.Fatalf("this test cannot make a value of %s", v.Type())
		}
	}
	fill(reflect.ValueOf(&s).Elem())
	return s
}

func save(t *testing.T, s cluster.Snapshot) (file string) {
	file = filepath.Join(t.TempDir(), "view")
	if err := Save(file, s); err != nil {
		t.Fatal(err)
	}
	return file
}

func wantView(t *testing.T, file string, want cluster.Snapshot) {
	t.Helper()
	got, err := Restore(file)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, want) {
		restored := released.Values(got)
		lost := slices.DeleteFunc(released.Values(want), func(line string) bool { return slices.Contains(restored, line) })
		t.Errorf("a field is lost: save it in appendix.go, or give the reason in notSaved\nsaved:    %q\nrestored: %q", lost, restored)
	}
}

func TestEveryFieldOfASnapshotIsSaved(t *testing.T) {
	s := whole(t)
	wantView(t, save(t, s), s)
}

func TestAServiceWithoutValidCallersStaysClosed(t *testing.T) {
	s := cluster.Snapshot{Services: []cluster.Service{{Name: "closed", Sources: []netip.Prefix{}}, {Name: "open"}}}
	wantView(t, save(t, s), s)
}

func TestFieldsOfALaterReleaseAreIgnored(t *testing.T) {
	s := whole(t)
	file := save(t, s)
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	_, body, _ := bytes.Cut(text, []byte("\n"))
	for _, field := range []string{`"Routes":`, `"Name":`, `"CIDR":`, `"Limits":`, `"megabits":`} {
		body = bytes.ReplaceAll(body, []byte(field), []byte(`"Later":{"a":[1]},`+field))
	}
	if err := atomicfile.Write(file, 0o600, fmt.Appendf(nil, header, version, crc32.Checksum(body, castagnoli)), body); err != nil {
		t.Fatal(err)
	}
	wantView(t, file, s)
}

// After a rollback, a host that starts without its source goes on by the view that this version has saved.
func TestThePreviousReleaseOpensTheView(t *testing.T) {
	s := whole(t)
	s.Routes[1].VIPs[1] = netip.MustParseAddr("2001:db8::10") // one route has a pool, and one both families
	file := save(t, s)
	for i := range s.Problems { // later fields
		s.Problems[i].Code = ""
		s.Problems[i].Fix = ""
	}
	copied := file + ".copy"
	if out, err := exec.Command(released.Program(t, released.Last(t), "testdata/copy.go"), file, copied).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	// The copy has what the stored views of that release have. Later fields are lost.
	got, err := Restore(copied)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(toSaved(got), toSaved(s)) || got.Routes[0].Limits != s.Routes[0].Limits ||
		got.Pods[0].MisspeltKey != s.Pods[0].MisspeltKey || !reflect.DeepEqual(got.Nodes[0].Labels, s.Nodes[0].Labels) {
		t.Errorf("saved:\n%q\nthe previous release has read:\n%q", released.Values(s), released.Values(got))
	}
}
