#!/bin/sh
# The arguments are those of `millrace`, or a shell's command line, as Testcontainers gives one.
case "${1-}" in
  '') exec millrace serve ;;
  sh | bash | millrace | /*) exec "$@" ;;
  *) exec millrace "$@" ;;
esac
