#!/bin/sh
# usage: link-tools.sh ROOT PROGRAM NAME...
#
# Links PROGRAM under each NAME, with and without .sh, in the folders below ROOT where Kafka's images
# have their tools. Only the image does this: on a host, the links would hide Kafka's own tools.
set -eu
root=${1:?name the root folder}
program=${2:?name the program}
shift 2

for folder in usr/bin usr/local/bin opt/kafka/bin opt/bitnami/kafka/bin kafka/bin; do
  mkdir -p "$root/$folder"
  for name in "$@"; do
    ln -s "$program" "$root/$folder/$name"
    ln -s "$program" "$root/$folder/$name.sh"
  done
done
