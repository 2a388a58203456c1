#!/usr/bin/env bash
# Runs a local etcd cluster for the key-value benchmark. Members listen on loopback and store their data under DIR.
#
#   etcd.sh install                           install etcd if it is missing (Debian, Ubuntu)
#   etcd.sh up DIR CLIENT_PORT:PEER_PORT...   start a new cluster with one member per pair of ports
#   etcd.sh down DIR                          stop the members and remove their data
#
# etcd runs with its default settings, so every write is synced. The caller must pick free ports and poll the members
# until they are ready.
set -euo pipefail

action=${1:?missing action: install, up or down}
wait_limit_s=20

install_packages() {
  command -v etcd > /dev/null && return
  if ! command -v apt-get > /dev/null; then
    echo "etcd.sh: etcd is missing and apt-get is not available; install it manually and try again" >&2
    return 1
  fi
  apt-get update -q
  DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends etcd-server
  # The package may start its own etcd service, which the benchmark does not use.
  if [ -d /run/systemd/system ]; then systemctl disable --now etcd; fi
}

up() {
  local directory=$1 number=0 pair members=""
  shift
  if compgen -G "$directory/member-*" > /dev/null; then
    echo "etcd.sh: $directory contains members from an earlier run; run 'etcd.sh down $directory' first" >&2
    return 1
  fi
  for pair in "$@"; do
    number=$((number + 1))
    members+="${members:+,}member-$number=http://127.0.0.1:${pair#*:}"
  done
  number=0
  for pair in "$@"; do
    number=$((number + 1))
    start_member "$directory" "member-$number" "http://127.0.0.1:${pair%:*}" "http://127.0.0.1:${pair#*:}" "$members"
  done
}

start_member() {
  local directory=$1 name=$2 client_url=$3 peer_url=$4 members=$5
  mkdir -p "$directory/$name"
  nohup etcd --name "$name" --data-dir "$directory/$name/data" \
    --listen-client-urls "$client_url" --advertise-client-urls "$client_url" \
    --listen-peer-urls "$peer_url" --initial-advertise-peer-urls "$peer_url" \
    --initial-cluster "$members" --initial-cluster-state new \
    --logger zap --log-level warn > "$directory/$name/log" 2>&1 < /dev/null &
  echo $! > "$directory/$name/pid"
}

# is_member PID DIR: succeeds if PID is an etcd member under DIR, and not another process that reused the id.
is_member() { tr '\0' ' ' 2> /dev/null < "/proc/$1/cmdline" | grep -qF -- "--data-dir $2/"; }

down() {
  local directory=$1 end=$((SECONDS + wait_limit_s)) file pid
  for file in "$directory"/member-*/pid; do
    [ -e "$file" ] || continue
    pid=$(< "$file")
    if is_member "$pid" "$directory"; then kill -9 "$pid"; fi
    while is_member "$pid" "$directory"; do
      if ((SECONDS >= end)); then
        echo "etcd.sh: process $pid did not exit within $wait_limit_s s" >&2
        return 1
      fi
      sleep 0.1
    done
  done
  rm -rf "$directory"/member-*
}

case $action in
  install) install_packages ;;
  up)
    directory=$(realpath -m -- "${2:?missing directory}")
    shift 2
    : "${1:?missing CLIENT_PORT:PEER_PORT}"
    up "$directory" "$@"
    ;;
  down) down "$(realpath -m -- "${2:?missing directory}")" ;;
  *) echo "etcd.sh: unknown action $action; use install, up or down" >&2; exit 2 ;;
esac
