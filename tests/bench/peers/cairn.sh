#!/usr/bin/env bash
# Runs Cairn as the manual installs it: `cairn server` with credentials and default settings on three hosts, which have
# two disks each. Like the servers of the peers, the hosts are addresses in one network namespace.
#
#   cairn.sh up DIR ACCESS   create a new cluster. ACCESS is `flat` or `directories` for a mount at DIR/mnt, or `s3` for
#                            a gateway on the first host, whose address and credentials are written to DIR/s3.env
#   cairn.sh restart DIR     restart the servers and the mount
#   cairn.sh lose DIR        kill one host, and thus two nodes and a master
#   cairn.sh processes DIR   print `name pid` for each process
#   cairn.sh down DIR        stop all processes and remove the data, even after a partial start
#
# CAIRN_PROGRAM names the program. Needs root.
set -euo pipefail

action=${1:?missing action: up, restart, lose, processes or down}
directory=$(realpath -m -- "${2:?missing directory}")
access=${3:-flat}
peer=cairn
network=10.213.80
address=$network.1
# shellcheck source=namespace.sh
source "$(dirname "$0")/namespace.sh"

program=$(realpath -- "${CAIRN_PROGRAM:?must name the cairn program}")
client=(
  "CAIRN_MASTERS=$network.1:7001,$network.2:7001,$network.3:7001"
  "CAIRN_ACCESS_KEY_FILE=$directory/security/administrator.pem"
)

cairn() { run_isolated "$directory" "${client[@]}" "$program" "$@"; }

start_daemons() {
  local number options
  access=$(cat "$directory/access")
  for number in 1 2 3; do
    options=(--hosts "$network.1,$network.2,$network.3" --host "$network.$number" --security "$directory/security")
    if [ "$access" = s3 ] && [ "$number" = 1 ]; then options+=(--s3); fi
    start_daemon "host-$number" "$program" server "${options[@]}" "$directory/host-$number"/disk{1,2}
  done
  cairn ready --wait --redundant --timeout "${wait_limit_s}s"
  case $access in
    flat) start_mount ;;
    directories) start_mount -o directories ;;
    s3) wait_for "the gateway responds" run_isolated "$directory" curl -s http://127.0.0.1:9000 ;;
    *) echo "cairn.sh: unknown access $access; use flat, directories or s3" >&2; exit 2 ;;
  esac
}

start_mount() {
  mkdir -p "$directory/mnt"
  start_daemon client "${client[@]}" "$program" mount "$@" "$directory/mnt"
  wait_for_mount
}

up() {
  local number
  make_network
  for number in 2 3; do in_namespace ip addr replace "$network.$number/24" dev cairn-a; done
  mkdir -p "$directory"/host-{1,2,3}/disk{1,2}
  echo "$access" > "$directory/access"
  cairn security init "$directory/security"
  start_daemons
  # The check of the syncs expects one for each chunk of this layout.
  wait_for "the servers report layout 3+2" grep -q 'Layout  *3+2,' "$directory/host-1.log"
  if [ "$access" = s3 ]; then
    {
      cairn access-key create bench --all '' --s3
      printf '%s\n' AWS_ENDPOINT_URL=http://127.0.0.1:9000 AWS_REGION=us-east-1
    } | sed 's/^/export /' > "$directory/s3.env"
  fi
}

restart() {
  local name pid
  unmount
  # A mount keeps running if another mount namespace has a copy of it.
  print_processes | while read -r name pid; do
    if [ "$name" = server ] || [ "$name" = mount ]; then kill "$pid" || gone "$pid"; fi
  done
  wait_for "the servers stop" no_processes
  start_daemons
}

lose() { end_processes "$directory/host-2/"; }

name_of() {
  if [[ $1 =~ \ (master|node)\ .*/host-([0-9])/disk([0-9])/ ]]; then
    echo "${BASH_REMATCH[1]}-${BASH_REMATCH[2]}${BASH_REMATCH[3]}"
  elif [[ $1 =~ \ (server|s3|mount)\  ]]; then
    echo "${BASH_REMATCH[1]}"
  else
    echo other
  fi
}

down() {
  end_action
  unmount
  delete_network
  rm -rf "$directory"/{host-*,client,security,access,s3.env,*.log}
}

run_action
