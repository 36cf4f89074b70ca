#!/bin/bash
# Looks for known vulnerabilities in the code that Sallyport calls, and fails if it could check nothing.
#
#   vuln.sh            fails for a finding in a dependency. It only prints those in Go's standard library, which depend on the builder's Go.
#   vuln.sh PROGRAM    fails for any finding in the programs of cmd/, with the Go version that built PROGRAM.
#
# VULNDB is the database's URL. Where it cannot be reached, the data comes from the database's Go module.
set -euo pipefail
fail() { echo "vuln: $*" >&2; exit 1; }
packages=./...
if [ $# -gt 0 ]; then
	packages=./cmd/...
	built=$(go version "$1")
	[[ $built =~ :\ (go[0-9.]+) ]] || fail "$1 is not a Go program"
	export GOVERSION=${BASH_REMATCH[1]}
fi
cd "$(dirname "$0")/.."
scratch=$(mktemp -d); trap 'rm -rf "$scratch"' EXIT
GOBIN=$scratch go install golang.org/x/vuln/cmd/govulncheck@v1.8.0

# check DATABASE exits with 0, or with 3 for a finding.
check() { "$scratch/govulncheck" -db "$1" -show version "$packages" > "$scratch/report" 2>&1; }
database=${VULNDB:-https://vuln.go.dev}
status=0
check "$database" || status=$?
if [ "$status" != 0 ] && [ "$status" != 3 ] && grep -qE 'fetching vulnerabilities|creating client' "$scratch/report"; then
	module=$(cd "$scratch" && go list -m -f '{{.Path}}@{{.Version}} {{.Time.Format "2006-01-02"}}' golang.org/x/vulndb@latest) ||
		fail "nothing was checked: neither $database nor the module golang.org/x/vulndb can be reached"
	echo "vuln: $database cannot be reached: using the data of ${module#* } from ${module% *}"
	(cd "$scratch" && go mod download "${module% *}")
	database=file://$(go env GOMODCACHE)/${module% *}/data/osv
	status=0
	check "$database" || status=$?
fi
grep -v '^DB updated: 0001' "$scratch/report" # the module's files have no dates
[ "$status" = 0 ] || [ "$status" = 3 ] || fail "nothing was checked: govulncheck has failed"

# An empty database finds nothing either. Go 1.17 has known vulnerabilities.
"$scratch/govulncheck" -db "$database" -mode query -format json stdlib@v1.17.0 > "$scratch/control"
grep -q '"osv"' "$scratch/control" || fail "nothing was checked: $database lacks the known vulnerabilities"

[ "$status" = 3 ] || exit 0
! grep -q '^ *Module: ' "$scratch/report" || fail "Sallyport calls vulnerable code in a dependency: update the module"
[ $# = 0 ] || fail "$1 has vulnerable code of $GOVERSION: build the release with a newer Go"
echo "vuln: only Go's standard library has findings: make publish refuses programs that this Go has built"
