//! Goal: a host with 2 GiB runs two disks, two masters, a gateway and a mount with the default settings.

use std::time::Duration;

use cairn_tests::fuse;
use cairn_tests::memory_group::MemoryGroup;
use cairn_tests::scale::sized;

use super::{Hosts, PRELUDE, REDUNDANT};

const LIMIT_BYTES: u64 = 2 << 30;
const LOAD_DEADLINE: Duration = Duration::from_mins(30);
const SERVE: &str = "start /mnt/disk{1..2} --hosts h1,h2 --insecure";
const REPLACE: &str =
    "until grep -q 'it is empty' $LOG; do sleep 0.1; done; cairn server replace-disk --force /mnt/disk2";

/// Each round stores 256 MiB: a large file and 560 small ones through the mount, and 32 MiB through the gateway.
const LOAD: &str = r"
mkdir /tmp/small; head -c 160M /dev/urandom >/tmp/large; head -c 32M /tmp/large >/tmp/object
for size in 2K:256 64K:256 1M:48; do
    head -c $(($(numfmt --from=iec ${size%:*}) * ${size#*:})) /dev/urandom | split -a 3 -b ${size%:*} - /tmp/small/${size%:*}
done
for round in $(seq $ROUNDS); do
    cp /tmp/large /tmp/files/large$round & large=$!
    cp -r /tmp/small /tmp/files/small$round & small=$!
    s3 -T /tmp/object http://h1:9000/photos/$round
    wait $large; wait $small
done";
const CHECK: &str = r"
for round in $(seq $ROUNDS); do
    cmp /tmp/large /tmp/files/large$round; diff -r /tmp/small /tmp/files/small$round
    s3 http://h1:9000/photos/$round | cmp - /tmp/object
done";
const S3: &str = r#"s3() {
    curl -sSf --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
        -u "app:$(</srv/secret)" "$@"
}
export CAIRN_S3_BUCKETS=photos CAIRN_S3_KEYS='[{ id = "app", secret_file = "/srv/secret", all = ["photos/"] }]'"#;

#[test]
#[ignore = "extends lowest_limit_of_the_machine_and_its_cgroups_applies"]
fn host_with_2_gib_stores_and_rebuilds_mixed_files() {
    let Some(group) = fuse::is_usable().then(|| MemoryGroup::create(LIMIT_BYTES)).flatten() else { return };
    let (members, rounds) = (group.members_file(), sized(1, 80));
    Hosts::with(2, |hosts| {
        let limited = |script: &str| {
            let script = format!("{PRELUDE}echo $$ >'{}'; ROUNDS={rounds}; {S3}\n{script}", members.display());
            let finished = hosts.0.run("h1", &script, LOAD_DEADLINE);
            assert!(finished.succeeded(), "{finished}\n{}", hosts.0.logs());
        };
        hosts.set_masters(1, "h1:7001");
        hosts.run(2, SERVE);
        limited(&format!("echo 0123456789abcdef >/srv/secret; {SERVE} --s3; {REDUNDANT}"));
        hosts.wait_until(1, "(: </dev/tcp/h1/9000) && [ $(voters | grep -o h1 | wc -l) = 2 ]");
        hosts.wait_for_log(1, "default memory budgets are halved");
        limited(&format!("mkdir /tmp/files; cairn mount /tmp/files -o directories --daemon; {LOAD}"));
        limited(&format!("stop; rm -r /mnt/disk2/*; {SERVE} --s3; {REPLACE}"));
        limited(&format!("cairn ready --wait --redundant --timeout 25m; {CHECK}"));
        assert_eq!(group.killed_processes(), 0);
    });
}
