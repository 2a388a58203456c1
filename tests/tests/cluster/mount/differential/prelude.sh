# The functions that generated scripts use. A and B name one empty directory, just below the root of two mounts.
# For outages, CLUSTER names the directory of their `cairn dev`, CAIRN_MASTERS its three masters, and CAIRN the program.
# PID_A and PID_B are the processes of the mounts, and METRICS_A and METRICS_B the addresses of their metrics.
export LC_ALL=C
umask 022
sources=$(dirname "${BASH_SOURCE[0]}")
programs=(python3 -BS "$sources/programs.py")
pipes=$(mktemp -d)
trap 'rm -r "$pipes"' EXIT

# line LABEL WIDTH: prints one line.
line() { printf '%-*s\n' "$2" "$1"; }

# start N: starts a job that copies lines to this function's output. Unlike `echo >&N`, it closes nothing in between.
start() { spawn "$1" copy_lines; }
copy_lines() { exec tee "$pipes/out"; }

# spawn N COMMAND...: starts job N, which must open $pipes/out.
spawn() {
    mkfifo "$pipes/in" "$pipes/out"
    (
        for fd in {20..49}; do exec {fd}>&-; done
        exec <"$pipes/in"
        "${@:2}"
    ) &
    job[$1]=$!
    eval "exec $(($1 + 10))>\$pipes/in $(($1 + 20))<\$pipes/out"
    rm "$pipes/in" "$pipes/out"
}

# feed N LABEL WIDTH: returns when job N has written a line.
feed() {
    line "$2" "$3" >&$(($1 + 10)) &
    head -n 1 <&$(($1 + 20)) >/dev/null
    wait $!
}

# watch N FILE [LOCK]: starts a job that keeps a file open for reading, and may lock another. `peek N` reads the file.
watch() { spawn "$1" program watch "${@:2}" && read -r <&$(($1 + 20)); }
program() { exec "${programs[@]}" "$@" >"$pipes/out"; }
peek() { echo >&$(($1 + 10)) && read -r <&$(($1 + 20)) && echo "$REPLY"; }

# trail N FILE: starts a job that reads a file to its end. `more N` waits for the next line, and prints its checksum.
trail() { spawn "$1" program trail "$2" && read -r <&$(($1 + 20)); }
more() { peek "$1"; }

# attach N PATH: starts a job that holds a bind mount of a file or directory. ${volume[N]} leads to it.
attach() { spawn "$1" program attach "$2" && read -r "volume[$1]" <&$(($1 + 20)); }

# fill FILE LABEL OFFSET: writes a line through a mapping.
fill() { "${programs[@]}" fill "$@"; }

# copy_ranges FILE TARGET: works like `cp`, with many calls of `copy_file_range` that skip the holes.
copy_ranges() { "${programs[@]}" copy "$@"; }

# outage pause|kill SECONDS DAEMON...: returns when the daemons are down. `recovered` waits until they are back.
outage() {
    [ "$A" != "$B" ] || return 0
    exec 8< <(
        for fd in {20..49}; do exec {fd}>&-; done
        for daemon in "${@:3}"; do "begin_$1" "$daemon" >&2 || exit; done
        echo && sleep "$2"
        for daemon in "${@:3}"; do "end_$1" "$daemon" >&2 || exit; done
        "$CAIRN" ready --wait >&2 && echo
    )
    read -r <&8
}
recovered() { [ "$A" = "$B" ] || read -r <&8; }
begin_pause() { kill -STOP "$(<"$CLUSTER/run/$1.pid")"; }
end_pause() { kill -CONT "$(<"$CLUSTER/run/$1.pid")"; }
begin_kill() { "$CAIRN" dev kill --dir "$CLUSTER" "$1"; }
end_kill() { "$CAIRN" dev start --dir "$CLUSTER" "$1"; }

# stop N: ends job N, and ignores the result of its `close`.
stop() {
    eval "exec $(($1 + 10))>&- $(($1 + 20))<&-"
    wait "${job[$1]}" || true
}

# slay N: kills job N.
slay() { kill -KILL "${job[$1]}" && stop "$1"; }

# strand N MOUNT: cuts a mount off for longer than an election, and kills job N on it. `rescue N MOUNT` ends that.
strand() {
    local pid=PID_$2
    [ "$A" = "$B" ] || { kill -STOP "${!pid}" && sleep 8; }
    kill -KILL "${job[$1]}"
}
rescue() {
    local pid=PID_$2
    [ "$A" = "$B" ] || kill -CONT "${!pid}"
    stop "$1" && released "${!2}"
}

# lease MOUNT SILENCE ELECTION FILE: reads a file until a lease covers that. Then silences the mount, with `pause`,
# `cut` or `none`, and elects another master if ELECTION is `elect`.
lease() {
    [ "$A" != "$B" ] || return 0
    local pid=PID_$1 metrics=METRICS_$1
    python3 -BS "$sources/leases.py" "${!metrics}" "$4" && "silence_$2" "${!pid}" || return
    [ "$3" != elect ] || python3 -BS "$sources/leases.py" --hand-over
}
silence_none() { :; }
resume_none() { :; }
silence_pause() { kill -STOP "$1"; }
resume_pause() { kill -CONT "$1"; }
silence_cut() { "$sources/../cut-links" cut "$1"; }
resume_cut() { "$sources/../cut-links" restore "$1"; }

# reopen MOUNT SILENCE FILE: prints a checksum. The silence outlasts the start of the open, so no recall precedes that.
reopen() {
    local pid=PID_$1
    { [ "$A" = "$B" ] || { sleep 0.2 && "resume_$2" "${!pid}"; }; } &
    cksum <"$3" || echo missing
    wait $!
}

# show_open: works like `show` for standard input.
show_open() { stat -c '%a %s' - && cksum; }

# show FILE: prints the mode, the length, the labels and a checksum.
show() { stat -c '%a %s' "$1" && tr -s ' \n\0' '  _' <"$1" && cksum <"$1"; }

# tree DIRECTORY: prints all that it contains.
tree() {
    find "$1" -mindepth 1 -printf '%P %y %m %l\n' | sort | while read -r path type rest; do
        if [ "$type" = f ]; then echo "$path" $(show "$1/$path"); else echo "$path $type $rest"; fi
    done
}

# released DIRECTORY: waits until its mount has processed the releases, which the kernel sends after `close` (S20).
released() {
    [ "$A" != "$B" ] || return 0
    local waiting file=/sys/fs/fuse/connections/$(stat -c %d "$1")/waiting
    while read -r waiting <"$file" || return; [ "$waiting" != 0 ]; do sleep 0.002; done
}

# switch FROM TO: waits until the second mount shows the changes of the first (S65, S78).
switch() {
    [ "$A" != "$B" ] || return 0
    sync "$1" && flock --shared "$2/../sentinel" true
}
