#!/bin/bash
# Runs ShellCheck on every shell script of the checkout, except those in .ci/shellcheck-exempt.
# A shell script is a file whose name ends in .sh or .bash, or whose first line starts a shell.
set -euo pipefail
cd "$(dirname "$0")/.."
shebang='^#!.*[/ ](ba|da|k)?sh( |$)'
scripts=()
while IFS= read -r -d '' file; do
	[ -f "$file" ] || continue
	IFS= read -r -n 200 first < "$file" || true
	if [[ $file == *.sh || $file == *.bash || $first =~ $shebang ]] && ! grep -qxF -- "$file" .ci/shellcheck-exempt; then
		scripts+=("$file")
	fi
done < <(git ls-files -z --cached --others --exclude-standard)
echo "shellcheck ${scripts[*]}"
shellcheck -- "${scripts[@]:?git lists no shell script}"
