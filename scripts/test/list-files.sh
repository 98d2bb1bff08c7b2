#!/usr/bin/env bash
# Lists the checkout's source files for the linters, also where it is not a repository.
set -euo pipefail
cd "$(dirname "$0")/../.."
if [ -e .git ] && git rev-parse 2>/dev/null; then
  git -c core.quotePath=false ls-files --cached --others --exclude-standard
else
  find . \( -path ./.git -o -path ./target -o -path ./examples/target -o -path ./millrace-data \
    -o -name __pycache__ -o -name '.*_cache' \) -prune -o -type f -printf '%P\n'
fi
