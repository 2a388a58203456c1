#!/usr/bin/env bash
# Runs a local GlusterFS cluster: six bricks in a 4+2 dispersed volume, mounted at DIR/mnt.
#
#   gluster.sh install         install GlusterFS if it is missing (Debian, Ubuntu)
#   gluster.sh version         print the version
#   gluster.sh up DIR          create a new volume and mount it
#   gluster.sh restart DIR     restart the bricks, the management daemon and the mount
#   gluster.sh processes DIR   print `name pid` for each process
#   gluster.sh down DIR        stop all processes and remove the data, even after a partial start
#
# Needs root.
set -euo pipefail

action=${1:?missing action: install, version, up, restart, processes or down}
peer=gluster
address=10.213.77.1
volume=cairn-bench
state=/var/lib/glusterd
brick_count=6
redundancy=2
# shellcheck source=namespace.sh
source "$(dirname "$0")/namespace.sh"
if [ "$action" != install ] && [ "$action" != version ]; then directory=$(realpath -m -- "${2:?missing directory}"); fi

gluster_command() { in_namespace gluster --mode=script "$@"; }

install() { install_packages glusterd glusterd glusterfs -- glusterfs-server glusterfs-client; }

version() { glusterfs --version | head -n 1; }

start_management() {
  # Killed daemons leave their pid files. If another process has such a pid by now, glusterd takes it for the daemon:
  # it does not start that daemon, and later kills the process.
  rm -f /var/run/gluster/{vols,shd}/"$volume"/*.pid
  in_namespace glusterd --log-level WARNING --pid-file "$directory/glusterd.pid"
  wait_for "glusterd responds" gluster_command volume list
}

create_volume() {
  local bricks=() number
  for number in $(seq "$brick_count"); do
    mkdir -p "$directory/brick-$number"
    bricks+=("$address:$directory/brick-$number")
  done
  gluster_command volume create "$volume" disperse "$brick_count" redundancy "$redundancy" "${bricks[@]}" force
  # Settings that the GlusterFS documentation recommends for throughput.
  gluster_command volume set "$volume" client.event-threads 4
  gluster_command volume set "$volume" server.event-threads 4
  gluster_command volume set "$volume" performance.client-io-threads on
  if [ "$tls" = all ]; then
    gluster_command volume set "$volume" ssl.own-cert "$directory/tls/public.crt" \
      ssl.ca-list "$directory/tls/public.crt" ssl.private-key "$directory/tls/private.key" client.ssl on server.ssl on
  fi
  gluster_command volume start "$volume"
}

all_bricks_online() {
  local online
  # Count the bricks and the self-heal daemon. Long paths are wrapped, so match only the end of each line.
  online=$(gluster_command volume status "$volume" | grep -c ' Y  *[0-9][0-9]* *$' || true)
  [ "$online" -gt "$brick_count" ]
}

mount_volume() {
  wait_for "all bricks are online" all_bricks_online
  mkdir -p "$directory/mnt"
  in_namespace glusterfs --volfile-server="$address" --volfile-id="$volume" "$directory/mnt"
  wait_for_mount
}

up() {
  if [ -e "$state/vols/$volume" ]; then
    echo "gluster.sh: $state/vols/$volume is left from an earlier run; run 'gluster.sh down DIR' first" >&2
    return 1
  fi
  make_network
  make_certificate
  start_management
  create_volume
  mount_volume
}

# Stops the volume first. Otherwise the management daemon starts the bricks automatically, and a concurrent second start
# leaves the mount with stale port numbers.
restart() {
  unmount
  gluster_command volume stop "$volume" force
  end_processes
  start_management
  gluster_command volume start "$volume"
  mount_volume
}

# Bricks store both data and metadata, so there are no masters.
name_of() {
  local brick
  if brick=$(grep -oE -- '--brick-name [^ ]*/brick-[0-9]+' <<< "$1"); then
    echo "node-${brick##*-}"
  else
    echo other
  fi
}

down() {
  end_action
  unmount
  delete_network
  rm -rf "$state/vols/$volume" "$directory"/brick-* "$directory/glusterd.pid"
}

run_action
