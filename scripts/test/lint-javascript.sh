#!/usr/bin/env bash
# Checks JavaScript files with ESLint, and the types of the console's with TypeScript.
# `scripts/test.sh lint` installs both.
#
# usage: scripts/test/lint-javascript.sh FOLDER_OF_THE_TOOLS
set -euo pipefail
tools=$(realpath "$1")
cd "$(dirname "$0")/../.."
mapfile -t all < <(scripts/test/list-files.sh | grep -E '\.m?js$')
mapfile -t typed < <(scripts/test/list-files.sh | grep '^src/.*\.js$')

# The configuration imports packages, so it must lie beside them.
cp scripts/test/javascript/eslint.config.mjs "$tools/"
status=0
"$tools/node_modules/.bin/eslint" --config "$tools/eslint.config.mjs" --max-warnings 0 "${all[@]}" || status=1
"$tools/node_modules/.bin/tsc" --noEmit --strict --allowJs --checkJs --skipLibCheck --target es2024 --module es2022 \
  "${typed[@]}" || status=1
exit "$status"
