#!/usr/bin/env bash
# Provides the baseline: DIR/mnt is a plain directory on the disk that also holds the data of the other systems.
#
#   local-disk.sh up DIR        create the directory
#   local-disk.sh restart DIR   do nothing, because there are no daemons
#   local-disk.sh down DIR      remove the directory
set -euo pipefail

action=${1:?missing action: up, restart or down}
directory=${2:?missing directory}

case $action in
  up) mkdir -p "$directory/mnt" ;;
  restart) ;;
  down) rm -rf "${directory:?}/mnt" ;;
  *) echo "local-disk.sh: unknown action $action; use up, restart or down" >&2; exit 2 ;;
esac
