# Mounts a secured cluster at m for all users, who have no access key. Ann and Bob are in the group 2000.
trap 'echo "failed at line $LINENO: $BASH_COMMAND" >&2' ERR
chmod 755 .; mkdir m; M=$PWD/m
cairn mount m -o "$OPTIONS" --daemon >/dev/null
export ADMINISTRATOR=$CAIRN_ACCESS_KEY_FILE MASTERS=$CAIRN_MASTERS
unset CAIRN_ACCESS_KEY_FILE CAIRN_MASTERS
# as USER GROUPS SCRIPT: each call is a step of its own, and so a change of its own.
as() { HOME=/nonexistent M=$M setpriv --reuid "$1" --regid "$1" --groups "$2" bash -e -c "cd $M; $3"; }
ann() { as 1001 2000 "$1"; }
bob() { as 1002 2000 "$1"; }
eve() { as 1003 1003 "$1"; }
# same EXPECTED COMMAND...
same() {
    local got; got=$("${@:2}")
    [ "$got" = "$1" ] || { echo "${*:2}: expected '$1', got '$got'" >&2; return 1; }
}
# refused TEXT COMMAND...: the command fails with that text.
refused() {
    local got; if got=$("${@:2}" 2>&1); then echo "${*:2} succeeded: $got" >&2; return 1; fi
    [[ $got = *"$1"* ]] || { echo "${*:2}: expected '$1', got '$got'" >&2; return 1; }
}
# eventually EXPECTED COMMAND...: waits until the mount has received a change.
eventually() { for _ in $(seq 200); do same "$@" 2>/dev/null && return; sleep 0.05; done; same "$@"; }
# Prints the point before the newest change.
point() { cairn changes "$M" --pause 0s --limit 1 --json 2>/dev/null | sed 's/.*"after":"\([^"]*\)".*/\1/'; }
