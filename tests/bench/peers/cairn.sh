#!/usr/bin/env bash
# Runs Cairn as the manual installs it: `cairn server` with default settings on three hosts, which have
# two disks each. Like the servers of the peers, the hosts are addresses in one network namespace.
#
#   cairn.sh up DIR ACCESS   create a new cluster. ACCESS is `directories` for a mount at DIR/mnt, or `both` to add a
#                            gateway on the first host, whose address and credentials are written to DIR/s3.env
#   cairn.sh version         print the version
#   cairn.sh restart DIR     restart the servers and the mount
#   cairn.sh processes DIR   print `name pid` for each process
#   cairn.sh down DIR        stop all processes and remove the data, even after a partial start
#
# CAIRN_PROGRAM names the program, and CAIRN_PEER_MOUNT_OPTION may name a further option of the mount. Needs root.
# CAIRN_PEER_DISKS may change the disks of each host: `one`, or `pools` for three, of which the first is in the pool
# `fast` with all files.
set -euo pipefail

action=${1:?missing action: version, up, restart, processes or down}
if [ "$action" != version ]; then directory=$(realpath -m -- "${2:?missing directory}"); fi
access=${3:-directories}
peer=cairn
network=10.213.80
address=$network.1
# shellcheck source=namespace.sh
source "$(dirname "$0")/namespace.sh"

program=$(realpath -- "${CAIRN_PROGRAM:?must name the cairn program}")
client=("CAIRN_MASTERS=$network.1:7001,$network.2:7001,$network.3:7001")
security=(--insecure)
endpoint=http://127.0.0.1:9000
gateway=(CAIRN_S3_LISTEN=127.0.0.1:9000)
if [ "$tls" = all ]; then
  client+=("CAIRN_ACCESS_KEY_FILE=${directory:-}/security/administrator.pem")
  security=(--security "${directory:-}/security")
  endpoint=https://$address:9000
  gateway=("CAIRN_S3_LISTEN=$address:9000" "CAIRN_S3_TLS_CERTIFICATE=${directory:-}/tls/public.crt"
    "CAIRN_S3_TLS_KEY=${directory:-}/tls/private.key")
fi

case ${CAIRN_PEER_DISKS:-two} in
  one) disks=(disk1) layout=1+2 ;;
  two) disks=(disk1 disk2) layout=3+2 ;;
  pools) disks=(disk1 disk2 disk3) layout=3+2 ;;
esac

version() { "$program" --version; }

has_gateway() { [ "$access" = both ]; }

has_pools() { [ "${CAIRN_PEER_DISKS:-}" = pools ]; }

cairn() { run_isolated "$directory" "${client[@]}" "$program" "$@"; }

start_daemons() {
  local number options settings
  access=$(cat "$directory/access")
  for number in 1 2 3; do
    options=(--hosts "$network.1,$network.2,$network.3" --host "$network.$number" "${security[@]}")
    settings=("CAIRN_MACHINE=$number")
    if has_gateway && [ "$number" = 1 ]; then options+=(--s3) settings+=("${gateway[@]}"); fi
    if has_pools; then options+=(--pool "fast=$directory/host-$number/disk1"); fi
    start_daemon "host-$number" "${settings[@]}" "$program" server "${options[@]}" \
      "${disks[@]/#/$directory/host-$number/}"
  done
  cairn ready --wait --redundant --timeout "${wait_limit_s}s"
  start_mount
  if has_gateway; then
    wait_for "the gateway responds" run_isolated "$directory" CURL_CA_BUNDLE="$directory/tls/public.crt" \
      curl -s "$endpoint"
  fi
}

start_mount() {
  mkdir -p "$directory/mnt"
  as_client start_daemon client "${client[@]}" "$program" mount -o directories \
    ${CAIRN_PEER_MOUNT_OPTION:+-o "$CAIRN_PEER_MOUNT_OPTION"} "$directory/mnt"
  wait_for_mount
}

up() {
  local number
  make_network
  for number in 2 3; do in_namespace ip addr replace "$network.$number/24" dev cairn-a; done
  for number in 1 2 3; do mkdir -p "${disks[@]/#/$directory/host-$number/}"; done
  echo "$access" > "$directory/access"
  if [ "$tls" = all ]; then cairn security init "$directory/security"; fi
  make_certificate
  start_daemons
  # The check of the syncs expects one for each chunk of this layout.
  wait_for "the servers report layout $layout" grep -q "Layout  *$layout," "$directory/host-1.log"
  if has_pools; then wait_for "the rule is set" cairn placement set s3:// --pool fast; fi
  if has_gateway; then
    {
      cairn access-key create bench --all '' --s3
      printf '%s\n' "AWS_ENDPOINT_URL=$endpoint" AWS_REGION=us-east-1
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
