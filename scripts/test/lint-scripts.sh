#!/usr/bin/env bash
# Checks Python files with ruff, those outside tests also with mypy, and shell files with shellcheck.
# Also checks that no Python file imports a test file.
# Files in scripts/test/lint-exempt.txt are left out. `scripts/test.sh lint` installs the three
# tools.
set -euo pipefail
cd "$(dirname "$0")/../.."
files=$(scripts/test/list-files.sh | grep -vxFf scripts/test/lint-exempt.txt)
python=() typed=() shell=()
while read -r file; do
  [ -f "$file" ] || continue
  first_line=$(head -n 1 "$file" | tr -d '\0')
  if [[ $file == *.py || $first_line == '#!'*python* ]]; then
    python+=("$file")
    [[ /$file == */tests/* ]] || typed+=("$file")
  elif [[ $file == *.sh || $first_line =~ ^#!.*[/\ ](ba)?sh($|\ ) ]]; then
    shell+=("$file")
  fi
done <<<"$files"

status=0
# Exempt files count here, too.
mapfile -t all_python < <(scripts/test/list-files.sh | grep '\.py$')
if grep -snE '^\s*(from|import) test_' "${all_python[@]}"; then
  echo "lint-scripts.sh: these lines import a test file; move what they need to a helper module" >&2
  status=1
fi
ruff check --quiet --no-cache "${python[@]}" || status=1
shellcheck "${shell[@]}" || status=1
if [ ${#typed[@]} != 0 ]; then
  mypy --strict --cache-dir=/dev/null --follow-imports=silent --ignore-missing-imports --scripts-are-modules \
    "${typed[@]}" || status=1
fi
exit "$status"
