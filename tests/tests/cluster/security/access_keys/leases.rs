//! Goal: a lease gives a mount no access that its access key lacks.

use std::fs;
use std::io::ErrorKind;

use cairn_proto::transport::ReservedAddress;
use cairn_tests::{COMMAND_DEADLINE, fuse, http, wait};

use super::{create_key, start};

#[test]
fn s121_lease_within_a_prefix_ends_before_its_access_key_is_disabled() {
    if !fuse::is_usable() {
        return;
    }
    let (cluster, file) = start();
    cluster.run(&["put", file.path.to_str().unwrap(), "team/a"]).expect_success();
    let key = create_key(&cluster, "reader", &["--list", "team/", "--read", "team/"]);
    let reserved = ReservedAddress::on_loopback().unwrap();
    let address = reserved.address().to_string();
    let options = ["--prefix", "team/", "--access-key", key.to_str().unwrap(), "-o", &format!("http={address}")];
    let mount = cluster.mount_with("mount", &options);
    let open = || fs::File::open(mount.path().join("a")).map(drop);
    wait::until_true("a lease serves the open", COMMAND_DEADLINE, || {
        (0..4).for_each(|_| open().unwrap());
        http::metric(&address, "cairn_mount_leased_lookups_total") > Some(0)
    });
    cluster.run(&["key", "disable", "reader"]).expect_success();
    assert_eq!(open().unwrap_err().kind(), ErrorKind::PermissionDenied);
}
