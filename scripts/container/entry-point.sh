#!/bin/sh
# The arguments are those of `millrace`, or the command line of a shell or of a tool,
# as Testcontainers and init containers give one.
case "${1-}" in
  # Debezium's and wurstmeister's images start their broker with these words.
  '' | start | start-kafka.sh) exec millrace serve ;;
  sh | bash | millrace | kafka-* | cub | cub.sh | nc | sleep | tail | /* | ./*) exec "$@" ;;
  *) exec millrace "$@" ;;
esac
