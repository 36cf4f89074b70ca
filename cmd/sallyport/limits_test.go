package main

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

const securityPage = "../../docs/reference/security.md"

var units = map[string]int64{"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "ms": 1e6, "s": 1e9, "min": 60e9}

// limitConstants has the constant for each row of the page's table, in the table's order.
var limitConstants = []string{
	"vip.MaxRangeSize",
	"host/source/objects.MostDestinationRanges",
	"host/source/objects.MostAnnotationNames",
	"host/source/objects.MostServicePorts",
	"host/source/objects.MostSourceRanges",
	"cluster.MaxCallerRanges",
	"host/source/objects.MostSlices",
	"host/source/objects.MostEndpoints",
	"host/source/objects.MostAffinityEndpoints",
	"host/source/manifest.MostFile",
	"host/source/manifest.MostDocument",
	"gateway/statuspage.maxReaders",
	"cluster/allowlist/endpoint.maxWaiting",
	"proxy/wire.maxRequestBytes",
	"host/dnscache.MostAddresses",
	"host/dnscache.MostOfWildcard",
	"cluster.MostWildcardRules",
	"agent/fqdn/inspector.holdTimeout",
}

// The page says of each limit what the code has.
func TestSecurityPageHasTheLimits(t *testing.T) {
	rows := regexp.MustCompile(`(?m)^\|.*\| ([0-9,]+) ?([A-Za-z]*) \|$`).FindAllStringSubmatch(page(t, securityPage), -1)
	if len(rows) != len(limitConstants) {
		t.Fatalf("%s has %d limits, and limitConstants has %d", securityPage, len(rows), len(limitConstants))
	}
	limits := map[string]map[string]int64{}
	for i, row := range rows {
		folder, name, _ := strings.Cut(limitConstants[i], ".")
		if limits[folder] == nil {
			limits[folder] = numbers(t, filepath.Join("../..", folder))
		}
		n, err := strconv.ParseInt(strings.ReplaceAll(row[1], ",", ""), 10, 64)
		unit, known := units[row[2]]
		if have, there := limits[folder][name]; err != nil || !known || !there || n*unit != have {
			t.Errorf("%s says %s %s of %s.%s, which is %d", securityPage, row[1], row[2], folder, name, have)
		}
	}
}

// numbers are a package's constants that are spelled out in numbers and times.
func numbers(t *testing.T, folder string) map[string]int64 {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(folder, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	times := strings.NewReplacer("time.Millisecond", "1000000", "time.Second", "1000000000", "time.Minute", "60000000000")
	found := map[string]int64{}
	for _, file := range files {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, func(n ast.Node) bool {
			spec, ok := n.(*ast.ValueSpec)
			if !ok || len(spec.Values) != len(spec.Names) {
				return true
			}
			for i, name := range spec.Names {
				v, err := types.Eval(token.NewFileSet(), nil, token.NoPos, times.Replace(types.ExprString(spec.Values[i])))
				if err == nil && v.Value != nil {
					if n, exact := constant.Int64Val(constant.ToInt(v.Value)); exact {
						found[name.Name] = n
					}
				}
			}
			return true
		})
	}
	return found
}
