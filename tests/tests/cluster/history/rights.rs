//! Goal: the history gives an access key no more than it has on current files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use cairn_tests::{ClusterOptions, DevCluster};

#[test]
fn history_needs_the_rights_of_the_key_and_destroying_it_an_administrator() {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let directory = cluster.scratch_dir("keys");
    let authority = cluster.credentials("authority");
    let create = |name: &str, grants: &str| {
        let file = directory.join(name).to_str().unwrap().to_owned();
        let mut line = vec!["key", "create", name, "-o", &file, "--authority", authority.to_str().unwrap()];
        line.extend(grants.split(' '));
        cluster.run(&line).expect_success();
        file
    };
    let (owner, adder, lister) =
        (create("owner", "--all a/"), create("adder", "--read a/ --write a/ --list a/"), create("lister", "--list a/"));
    for line in [
        "put /etc/passwd a/kept",
        "put /etc/passwd a/gone",
        "put /etc/passwd b/gone",
        "snapshot create s",
        "put /etc/group a/kept",
        "rm a/gone b/gone",
        "quota set a/ --keys 9",
        "quota set b/ --keys 9",
    ] {
        cluster.run(&line.split(' ').collect::<Vec<_>>()).expect_success();
    }
    let run = |key: &str, line: &str| cluster.run(&line.split(' ').chain(["--access-key", key]).collect::<Vec<_>>());

    let denied = [
        (&lister, &["versions a/kept", "ls --deleted a/*", "ls --at s a/*", "cat a/gone --at s", "undelete a/*"][..]),
        (&lister, &["find a/ --tag t", "find a/ --attribute x", "find a/ --changed-since s", "du a/ --since s"]),
        (&owner, &["find", "find b/", "du --depth 1"]),
        (&owner, &["versions b/gone", "ls --deleted", "ls --at s", "cat b/gone --at s", "revert b/gone --at s"]),
        (&owner, &["rm --purge --yes a/kept", "snapshot create t", "snapshot delete s --yes", "quota remove a/"]),
        (&owner, &["quota set a/ --keys 99", "settings set --history off", "du b/", "changes s3://", "changes b/"]),
        (&lister, &["changes a/"]),
    ];
    for (key, lines) in denied {
        for line in lines {
            let refused = run(key, line).expect_code(1);
            assert!(refused.stderr.contains("access key"), "{line}: {refused}");
        }
    }
    let refused = run(&adder, "revert a/kept --at s").expect_code(1);
    assert!(refused.stderr.contains("may not delete"), "{refused}");
    let changes = run(&owner, "changes").expect_success().text();
    assert!(changes.contains("1 deleted") && !changes.contains("b/"), "{changes}");
    run(&create("reader", "--read a/"), "cat a/gone --at s").expect_success();
    let refused = run(&adder, "revert -r a --at s --yes").expect_code(1);
    assert!(refused.stderr.contains("may not delete"), "{refused}");
    run(&adder, "undelete a/*").expect_success();
    run(&owner, "revert a/kept --at s").expect_success();
    for line in ["rm -r a", "undelete a/g* --at s", "revert -r a --at s --yes", "cat a/kept"] {
        run(&owner, line).expect_success();
    }
    let nested = create("nested", "--all home/own/");
    let (administrator, marker) = (|line: &[&str]| cluster.run(line).expect_success(), directory.join("marker"));
    fs::create_dir(&marker).unwrap();
    for (mode, code) in [(0o755, 0), (0o700, 1)] {
        fs::set_permissions(&marker, Permissions::from_mode(mode)).unwrap();
        administrator(&["put", "-r", marker.to_str().unwrap(), "home/"]);
        run(&nested, "put /etc/passwd home/own/file").expect_success();
        administrator(&["rm", "-r", "home"]);
        let restored = run(&nested, "undelete -r home/own").expect_code(code);
        assert_eq!(restored.stderr.contains("home/ would be open to all users"), code == 1, "{restored}");
    }
    administrator(&["undelete", "home/"]);
    run(&nested, "undelete -r home/own").expect_success();
    let quotas = run(&owner, "quota list").expect_success().text();
    assert!(quotas.contains("a/") && !quotas.contains("b/"), "{quotas}");
    let log = cluster.log("master-1");
    assert!(log.contains("create snapshot") && log.contains("set quota"), "the audit trail lacks a command");
}
