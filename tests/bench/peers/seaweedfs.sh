#!/usr/bin/env bash
# Runs a local SeaweedFS cluster: three masters, six volume servers and one filer with replication 002 (three copies),
# mounted at DIR/mnt.
#
#   seaweedfs.sh install         install SeaweedFS from conda-forge if it is missing (needs micromamba)
#   seaweedfs.sh version         print the version
#   seaweedfs.sh up DIR          create a new cluster and mount it
#   seaweedfs.sh restart DIR     restart all daemons and the mount
#   seaweedfs.sh processes DIR   print `name pid` for each process
#   seaweedfs.sh down DIR        stop all processes and remove the data, even after a partial start
#
# An `fsync` on the mount makes no daemon sync. `up` therefore sets the attribute S (`chattr +S`) on the files of the
# volume servers and the filer. Needs root, and DIR on a file system with that attribute, such as ext4.
set -euo pipefail

action=${1:?missing action: install, version, up, restart, processes or down}
peer=seaweedfs
address=127.0.0.1
master_count=3
server_count=6
replication=002
first_port=21100
# Each daemon serves gRPC on its HTTP port plus this offset.
grpc_port_offset=10000
request_limit_s=40
# shellcheck source=namespace.sh
source "$(dirname "$0")/namespace.sh"
if [ "$action" != install ] && [ "$action" != version ]; then directory=$(realpath -m -- "${2:?missing directory}"); fi

PATH=$PATH:$programs/seaweedfs/bin
filer_port=$((first_port + 20))
masters=$(seq -s , -f "$address:%g" $((first_port + 1)) $((first_port + master_count)))

install() { install_from_conda_forge weed seaweedfs; }

version() { weed version | awk '$1 == "version" { print "seaweedfs", $3 }'; }

# start_weed NAME ARGUMENT...: `-config_dir` puts the daemon's directory on its command line, for `name_of`.
start_weed() { start_daemon "$1" weed -logtostderr=true -config_dir="$directory/$1/" "${@:2}"; }

query_master() { run_isolated "$directory" curl -fsSm "$request_limit_s" "http://${masters%%,*}/$1"; }

all_servers_registered() { [ "$(query_master dir/status | grep -o '"Url"' | wc -l)" -eq "$server_count" ]; }

filer_listens() { in_namespace ss -Hltn "sport = :$((filer_port + grpc_port_offset))" | grep -q .; }

master_assigns_ids() { query_master dir/assign | grep -q '"fid"'; }

start_daemons() {
  local number listen=(-ip="$address" -ip.bind="$address")
  for number in $(seq "$master_count"); do
    start_weed "master-$number" master "${listen[@]}" -port=$((first_port + number)) -peers="$masters" -mdir=. \
      -defaultReplication="$replication" -electionTimeout=2s -telemetry=false
  done
  for number in $(seq "$server_count"); do
    start_weed "server-$number" volume "${listen[@]}" -port=$((first_port + 10 + number)) -master="$masters" -dir=. \
      -max=16 -minFreeSpace=1GiB
  done
  start_weed filer filer "${listen[@]}" -port="$filer_port" -master="$masters" -defaultStoreDir=. -localSocket=socket
  wait_for "the filer listens" filer_listens
  wait_for "all volume servers are registered" all_servers_registered
}

# The mount's caches are files. A tmpfs keeps them in memory, like the caches of Cairn.
start_mount() {
  mkdir -p "$directory/mnt" "$directory/cache"
  mount -t tmpfs cache "$directory/cache"
  start_weed cache mount -filer="$address:$filer_port" -filer.path=/files -dir="$directory/mnt" \
    -replication="$replication" -cacheDir="$directory/cache" -localSocket=socket
  wait_for_mount
}

stop_all() {
  unmount
  end_processes
  if mountpoint -q "$directory/cache"; then umount "$directory/cache"; fi
}

up() {
  make_namespace
  start_daemons
  start_mount
  # Create the volumes now, so that the first row does not measure their creation.
  query_master "vol/grow?replication=$replication&count=$server_count" > /dev/null
  # New files inherit the attribute from their directory. The filer may delete a file between `find` and `chattr`.
  wait_for "chattr succeeds" find "$directory/filer" "$directory"/server-*/ -type d,f -exec chattr +S {} +
  # A master assigns no file ids for 15 s after its election. Reads do not need them, so `restart` does not wait.
  wait_for "the master assigns file ids" master_assigns_ids
}

restart() {
  stop_all
  start_daemons
  start_mount
}

# The filer stores the file metadata. The masters of SeaweedFS only track volumes.
name_of() {
  case $1 in
    *"$directory/filer/"*) echo master-1 ;;
    *"$directory/server-"*) sed -E "s|.*$directory/server-([0-9]+)/.*|node-\1|" <<< "$1" ;;
    *) echo other ;;
  esac
}

down() {
  end_action
  stop_all
  delete_network
  rm -rf "$directory"/master-* "$directory"/server-* "$directory/filer" "$directory/cache" "$directory"/*.log
}

run_action
