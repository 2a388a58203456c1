#!/usr/bin/env bash
# Runs MinIO: one server with six drives and erasure coding 4+2.
#
#   minio.sh install         install MinIO if it is missing (needs micromamba)
#   minio.sh version         print the version
#   minio.sh up DIR          start an empty server, and write its address and credentials to DIR/s3.env
#   minio.sh restart DIR     restart the server
#   minio.sh processes DIR   print `name pid` for each process
#   minio.sh down DIR        stop all processes and remove the data, even after a partial start
#
# Clients must join the server's network namespace. Needs root.
set -euo pipefail

action=${1:?missing action: install, version, up, restart, processes or down}
peer=minio
# In a container, a MinIO cluster rejects loopback addresses.
address=10.213.79.1
# shellcheck source=namespace.sh
source "$(dirname "$0")/namespace.sh"
# shellcheck source=minio-server.sh
source "$(dirname "$0")/minio-server.sh"
if [ "$action" != install ] && [ "$action" != version ]; then directory=$(realpath -m -- "${2:?missing directory}"); fi

install() { install_minio; }

version() { echo "minio $(minio_version) (servers: $server_count)"; }

up() {
  make_network
  make_certificate
  start_minio
  write_s3_environment
}

restart() {
  end_processes
  start_minio
}

name_of() { sed -E 's/.*--address [^ ]*:([0-9]+) .*/node-\1/' <<< "$1"; }

down() {
  end_action
  delete_network
  rm -rf "$directory"/drive-* "$directory/minio" "$directory/s3.env" "$directory"/*.log
}

run_action
