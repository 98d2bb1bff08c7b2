#!/bin/sh
# usage: link-tools.sh ROOT PROGRAM
#
# Links PROGRAM under the names of Kafka's tools, in the folders below ROOT where Kafka's images have
# them. Only the image does this: on a host, the links would hide Kafka's own tools.
set -eu
root=${1:?name the root folder}
program=${2:?name the program}
tools='topics configs console-producer console-consumer broker-api-versions cluster'
# These only name their replacement.
replaced='acls consumer-groups delete-records get-offsets metadata-quorum reassign-partitions server-start storage'

for folder in usr/bin opt/kafka/bin opt/bitnami/kafka/bin kafka/bin; do
  mkdir -p "$root/$folder"
  for tool in $tools $replaced; do
    ln -s "$program" "$root/$folder/kafka-$tool"
    ln -s "$program" "$root/$folder/kafka-$tool.sh"
  done
done
mkdir -p "$root/usr/local/bin"
ln -s "$program" "$root/usr/bin/cub"
ln -s "$program" "$root/usr/local/bin/cub"
