# Shared functions for the peers that run in a network namespace. The sourcing script sets `action`, `peer`, `address`
# and `directory`.
#
# The daemons run in a private network namespace without a route to other hosts. Peers that reject loopback addresses
# listen on a veth pair inside it. The mount is created inside the namespace but is visible outside, because only the
# network is separate. Every process in the namespace belongs to the peer, so the namespace is also used to find and
# kill its processes.
#
# These optional variables must be the same for every action:
#   CAIRN_PEER_NAMESPACE          another name for the namespace, which the caller may create beforehand
#   CAIRN_PEER_CLIENT_NAMESPACE   an existing namespace for the mount of Cairn, MooseFS or JuiceFS, with a route to
#                                 10.213.0.0/16 in the first one
#   CAIRN_PEER_TLS                `all` encrypts the traffic of Cairn, GlusterFS, MinIO and etcd, including S3 requests;
#                                 `none`, the default, encrypts nothing

namespace=${CAIRN_PEER_NAMESPACE:-cairn-bench-$peer}
client_namespace=${CAIRN_PEER_CLIENT_NAMESPACE:-$namespace}
tls=${CAIRN_PEER_TLS:-none}
if [ "$tls" = all ]; then scheme=https; else scheme=http; fi
wait_limit_s=60
# Installation directory for programs that Debian does not package.
programs=${CAIRN_PEER_PROGRAMS:-$HOME/.cache/cairn/peers}

in_namespace() { nsenter --net="/run/netns/$namespace" -- "$@"; }

# as_client FUNCTION ARGUMENT...: calls the function with the namespace of the mount.
as_client() { namespace=$client_namespace "$@"; }

# Creates a self-signed certificate for `address`, which all daemons share, unless the peer runs without TLS.
make_certificate() {
  [ "$tls" = all ] || return 0
  mkdir -p "$directory/tls"
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=bench \
    -addext "subjectAltName=IP:$address" -addext basicConstraints=critical,CA:FALSE \
    -keyout "$directory/tls/private.key" -out "$directory/tls/public.crt"
}

# wait_for MESSAGE COMMAND...: retries the command until it succeeds, or fails after `wait_limit_s` seconds.
wait_for() {
  local message=$1 end=$((SECONDS + wait_limit_s))
  shift
  until "$@" > /dev/null 2>&1; do
    if ((SECONDS >= end)); then
      echo "$peer.sh: timed out after $wait_limit_s s waiting until $message" >&2
      return 1
    fi
    sleep 0.2
  done
}

# install_packages SERVICE PROGRAM... -- PACKAGE...: installs the packages unless all programs are present. Disables
# SERVICE afterwards, because the daemons must run only inside the namespace.
install_packages() {
  local service=$1 missing=""
  shift
  while [ "$1" != -- ]; do
    command -v "$1" > /dev/null || missing=$1
    shift
  done
  shift
  [ -z "$missing" ] && return
  if ! command -v apt-get > /dev/null; then
    echo "$peer.sh: $missing is missing and apt-get is not available; install it manually and try again" >&2
    return 1
  fi
  apt-get update -q
  DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "$@"
  if [ -d /run/systemd/system ]; then systemctl disable --now "$service"; fi
}

# install_from_conda_forge PROGRAM PACKAGE: installs PACKAGE in `$programs/PACKAGE` unless PROGRAM is present.
install_from_conda_forge() {
  command -v "$1" > /dev/null && return
  if ! command -v micromamba > /dev/null; then
    echo "$peer.sh: $1 is missing and micromamba is not available; install either of them and try again" >&2
    return 1
  fi
  micromamba create -qy -p "$programs/$2" --override-channels -c conda-forge "$2"
}

# run_isolated HOME [VARIABLE=VALUE]... COMMAND...: runs the command in the namespace, in the directory HOME. Clears the
# environment, so that the caller's proxy settings, credentials and configuration files do not affect the peer.
run_isolated() { in_namespace env -i -C "$1" PATH="$PATH" HOME="$1" TMPDIR="$1" "${@:2}"; }

# start_daemon NAME [VARIABLE=VALUE]... COMMAND...: starts the command in the background, in `$directory/NAME`.
start_daemon() {
  mkdir -p "$directory/$1"
  run_isolated "$directory/$1" setsid -f env "${@:2}" >> "$directory/$1.log" 2>&1 < /dev/null
}

make_namespace() {
  # Remove the stale namespace file that remains if its mount namespace was destroyed.
  in_namespace true 2> /dev/null || rm -f "/run/netns/$namespace"
  [ -e "/run/netns/$namespace" ] || ip netns add "$namespace"
  stat -L -c %i "/run/netns/$namespace" > "$directory/namespace"
  in_namespace ip link set lo up
}

make_network() {
  make_namespace
  in_namespace ip link show cairn-a > /dev/null 2>&1 || in_namespace ip link add cairn-a type veth peer name cairn-b
  in_namespace ip addr replace "$address/24" dev cairn-a
  in_namespace ip link set cairn-a up
  in_namespace ip link set cairn-b up
}

# Prints the ids of all processes in the namespace. If the namespace file is stale, finds them by the recorded inode
# number. That number may have been reused, so their command line must also contain the directory or the volume name.
namespace_processes() {
  local number task
  if in_namespace true 2> /dev/null; then
    ip netns pids "$namespace"
    if [ "$client_namespace" != "$namespace" ]; then ip netns pids "$client_namespace"; fi
    return
  fi
  number=$(cat "$directory/namespace" 2> /dev/null) || return 0
  for task in /proc/[0-9]*; do
    [ "$(readlink "$task/ns/net" 2> /dev/null)" = "net:[$number]" ] || continue
    if tr '\0' ' ' 2> /dev/null < "$task/cmdline" | grep -qF -e "$directory/" -e cairn-bench; then echo "${task#/proc/}"; fi
  done
}

no_processes() { [ -z "$(namespace_processes)" ]; }

# Kills all processes in the namespace.
end_processes() {
  local pid pids=()
  for pid in $(namespace_processes); do pids+=("$pid"); done
  [ ${#pids[@]} -eq 0 ] && return
  # A process may exit before the signal is sent.
  kill -9 "${pids[@]}" 2> /dev/null || true
  for pid in "${pids[@]}"; do wait_for "process $pid exits" gone "$pid"; done
}

# A process is a zombie as soon as its main thread has exited, but keeps its files and ports until its last thread has.
gone() { [ ! -e "/proc/$1" ] || [ "$(grep -cE '^(State:\sZ|Threads:\s1$)' "/proc/$1/status")" = 2 ]; }

# record_action: records this script's pid, so that `down` can kill an action whose caller has died.
record_action() {
  mkdir -p "$directory"
  echo $$ > "$directory/action.pid"
  trap 'rm -f "$directory/action.pid"' EXIT
}

# end_action: kills the action that is still running for this directory, if any, using its recorded pid.
end_action() {
  local pid
  pid=$(cat "$directory/action.pid" 2> /dev/null) || return 0
  if [ "$pid" != $$ ] && tr '\0' ' ' < "/proc/$pid/cmdline" 2> /dev/null | grep -qF -- " $directory"; then
    kill -9 "$pid" 2> /dev/null || true
    wait_for "process $pid exits" gone "$pid"
  fi
  rm -f "$directory/action.pid"
}

unmount() {
  # `mountpoint` fails on a mount whose process has died.
  findmnt --nocanonicalize --mountpoint "$directory/mnt" > /dev/null || return 0
  umount "$directory/mnt" || umount -l "$directory/mnt"
}

# Waits until the file system is mounted and writable.
wait_for_mount() {
  wait_for "the file system is mounted" mountpoint -q "$directory/mnt"
  wait_for "the mount is writable" touch "$directory/mnt/.ready"
  rm -f "$directory/mnt/.ready"
}

# print_processes: prints `name pid` for each process in the namespace. The peer's `name_of COMMAND_LINE` supplies the
# name: master-N for a metadata server and node-N for a data server.
print_processes() {
  local pid line
  for pid in $(namespace_processes); do
    line=$(tr '\0' ' ' < "/proc/$pid/cmdline") || continue
    if [ -n "$line" ]; then echo "$(name_of "$line") $pid"; fi
  done
}

delete_network() {
  end_processes
  if [ -e "/run/netns/$namespace" ]; then ip netns del "$namespace" 2> /dev/null || rm -f "/run/netns/$namespace"; fi
  rm -rf "$directory/namespace" "$directory/tls"
}

# run_action: calls the function for the action given on the command line.
run_action() {
  case $action in
    install | version | down) "$action" ;;
    up | restart)
      record_action
      "$action"
      ;;
    processes) print_processes ;;
    *) echo "$peer.sh: unknown action $action; use install, version, up, restart, processes or down" >&2; exit 2 ;;
  esac
}
