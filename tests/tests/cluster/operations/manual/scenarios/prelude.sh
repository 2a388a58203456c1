# The start of every step.
set -e -o pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
# The developer's settings could direct a client to another cluster, account or proxy.
unset "${!AWS_@}" "${!CAIRN_@}" "${!XDG_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export HOME=/tmp TMPDIR=/tmp AWS_EC2_METADATA_DISABLED=true
cd

# Passes the token of the latest invitation to the next command that has the placeholder TOKEN.
cairn() {
    case " $* " in
        ' invite '*' --all '* | ' invite host '*) command cairn "$@" | tee /dev/stderr | grep -o '[^ ]*$' >/srv/token ;;
        *' TOKEN '*) command cairn "${@/#TOKEN/$(</srv/token)}" ;;
        *) command cairn "$@" ;;
    esac
}

# fails COMMAND...: replaces `!`, which `set -e` ignores.
fails() { ! "$@"; }

# is_intact KEY [OPTION...]: compares a stored file with the sample that the scenarios write.
is_intact() { cairn cat "$@" | cmp - /usr/bin/env; }

# count PATTERN COMMAND...: prints the number of matching lines of output, or nothing if the command fails.
count() {
    local output
    output=$("${@:2}") && { grep -c -e "$1" <<<"$output" || [ $? = 1 ]; }
}

swap_first_disk() {
    mv /mnt/disk1 /mnt/failed
    mkdir /mnt/disk1
    mount -t tmpfs disk /mnt/disk1
}

# mount_image DIRECTORY [OPTION...]: mounts a new ext4 file system, made with these options.
mount_image() {
    local image
    image=$(mktemp)
    truncate -s 1G "$image"
    mkfs.ext4 -q "${@:2}" "$image"
    mkdir -p "$1"
    mount -o loop "$image" "$1"
    rm "$image"
}

# node_ids PATTERN: prints the full ids of the nodes with a matching name. The table abbreviates ids to varying lengths.
node_ids() { cairn node list --json | grep -oP "\"name\":\"$1\",\"id\":\"\K[^\"]+"; }

# Waits for repairs and elections. On a busy machine, a write may skip a slow node.
settle() { cairn ready --wait --redundant --timeout 3m; }
