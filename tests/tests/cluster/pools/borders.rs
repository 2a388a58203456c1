//! Writes, copies and renames under placement rules.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, symlink};

use cairn_proto::transport::ReservedAddress;
use cairn_tests::s3_client::{Condition, PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::workload::random_bytes;
use cairn_tests::{ForegroundDaemon, fuse, wait};
use serde_json::Value;

use super::fixture::{DEADLINE, PoolCluster};

const LARGE: usize = 300_000;

fn contents(length: usize) -> Vec<u8> {
    random_bytes(length as u64, length)
}

#[test]
fn file_whose_layout_no_longer_fits_continues_in_the_current_one() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = PoolCluster::start(&[("default", 4), ("lab", 3)]);
    let mount = cluster.mount();
    let mut files = [5, LARGE].map(|length| {
        let mut file = fs::File::create_new(mount.path().join(format!("lab-{length}"))).unwrap();
        file.write_all(&contents(length)).and_then(|()| file.sync_all()).unwrap();
        (length, file)
    });
    cluster.set_rule("lab-", "lab", true).unwrap();
    for (length, file) in &mut files {
        file.write_all(b"more").and_then(|()| file.sync_all()).unwrap();
        let key = format!("lab-{length}");
        assert!(cluster.daemons.run(&["cat", &key]).stdout == [&contents(*length)[..], b"more"].concat(), "{key}");
        assert_eq!(cluster.placement_of(&key), "lab 1+2");
    }
}

#[test]
fn mount_follows_rules_and_copies_across_a_border() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = PoolCluster::start(&[("default", 4), ("lab", 3)]);
    let mount = cluster.mount();
    let at = |name: &str| mount.path().join(name);
    cluster.set_rule("work/patients/", "lab", true).unwrap();
    cluster.set_rule("fast/", "lab", false).unwrap();
    for directory in ["work/patients/new", "fast"] {
        fs::create_dir_all(at(directory)).unwrap();
    }

    fs::write(at("work/patients/a"), contents(LARGE)).unwrap();
    fs::write(at("work/patients/small"), b"name").unwrap();
    symlink("a", at("work/patients/link")).unwrap();
    let mut log = OpenOptions::new().append(true).open(at("work/patients/small")).unwrap();
    for _ in 0..5 {
        log.write_all(b"line").and_then(|()| log.sync_all()).unwrap();
    }
    drop(log);
    fs::copy(at("work/patients/a"), at("work/patients/new/b")).unwrap();
    fs::rename(at("work/patients/new"), at("work/patients/old")).unwrap();
    OpenOptions::new().write(true).open(at("work/patients/old/b")).unwrap().write_all_at(b"edit", 100_000).unwrap();
    for name in ["a", "small", "link", "old/b"] {
        assert_eq!(cluster.placement_of(&format!("work/patients/{name}")), "lab 1+2", "{name}");
    }
    assert_eq!(cluster.stored_chunks("default"), 0);

    // Runs of files make the mount open transactions in advance.
    let expected = [("fast", "lab 1+2"), ("work", "default 2+2"), ("work/patients", "lab 1+2")];
    let files =
        || (0..24).map(|number| (format!("{}/{number}", expected[number / 4 % 3].0), expected[number / 4 % 3].1));
    files().for_each(|(key, _)| fs::write(at(&key), contents(10_000)).unwrap());
    files().for_each(|(key, placement)| assert_eq!(cluster.placement_of(&key), placement, "{key}"));

    let crossings =
        [("work/patients/a", "a"), ("work/4", "work/patients/4"), ("work/patients", "moved"), ("work", "moved")];
    for (from, to) in crossings {
        assert_eq!(fs::rename(at(from), at(to)).unwrap_err().kind(), ErrorKind::CrossesDevices, "{from} to {to}");
        assert!(at(from).exists() && !at(to).exists());
    }
    fs::write(at("work/patients/empty"), b"").unwrap();
    for from in ["work/patients/a", "work/patients/empty"] {
        assert_eq!(fs::hard_link(at(from), at("a")).unwrap_err().kind(), ErrorKind::CrossesDevices, "{from}");
    }
    for command in ["cp", "mv"] {
        let refused = cluster.daemons.run(&[command, "work/patients/a", "a"]).expect_failure();
        assert!(refused.stderr.contains("border of the placement rule for \"work/patients/\""), "{refused}");
    }
    for (from, to, placement) in [("work/patients/a", "a", "default 2+2"), ("a", "work/patients/back", "lab 1+2")] {
        fs::copy(at(from), at(to)).unwrap();
        assert_eq!(cluster.placement_of(to), placement);
        cluster.assert_intact(to, LARGE);
    }
}

#[test]
fn s3_uploads_and_copies_follow_the_rule_of_their_object() {
    const PART: usize = 5 << 20;
    let cluster = PoolCluster::start(&[("default", 4), ("lab", 3)]);
    let (listen, root) = (ReservedAddress::on_loopback().unwrap(), cluster.daemons.root());
    let key: Value =
        cluster.daemons.run(&["key", "create", "web", "--all", "", "--s3", "--json"]).expect_success().json();
    let config = format!("listen = '{}'\nmasters = {:?}", listen.address(), cluster.daemons.addresses());
    fs::write(root.join("s3.toml"), config).unwrap();
    let _gateway =
        ForegroundDaemon::start(&["s3", "--config", root.join("s3.toml").to_str().unwrap()], &root.join("s3.log"));
    let [access_key_id, secret] =
        ["s3_access_key_id", "s3_secret_access_key"].map(|name| key[name].as_str().unwrap().to_owned());
    let endpoint = S3Endpoint { address: listen.address(), region: "us-east-1".to_owned(), access_key_id, secret };
    let mut s3 = S3Client::new(endpoint, PayloadSigning::Unsigned);
    wait::until_true("the gateway serves", DEADLINE, || s3.create_bucket("data").is_ok());
    let (earlier, bytes) = (s3.create_upload("data/patients/earlier").unwrap(), contents(PART + 100));
    cluster.set_rule("data/patients/", "lab", true).unwrap();

    s3.put("data/patients/small", b"name", Condition::Always).unwrap();
    let upload = s3.create_upload("data/patients/large").unwrap();
    let etags: Vec<String> =
        (1..).zip(bytes.chunks(PART)).map(|(number, part)| s3.upload_part(&upload, number, part).unwrap()).collect();
    s3.complete_upload(&upload, &etags, Condition::Always).unwrap();
    let etags = (1..).zip(bytes.chunks(PART)).map(|(number, part)| s3.upload_part(&earlier, number, part).unwrap());
    let etags: Vec<String> = etags.collect();
    s3.complete_upload(&earlier, &etags, Condition::Always).unwrap();
    s3.copy("data/patients/large", "data/patients/copy").unwrap();
    for name in ["small", "earlier", "large", "copy"] {
        assert_eq!(cluster.placement_of(&format!("data/patients/{name}")), "lab 1+2", "{name}");
    }
    assert_eq!(cluster.stored_chunks("default"), 0);

    s3.copy("data/patients/large", "data/exported").unwrap();
    let upload = s3.create_upload("data/patients/imported").unwrap();
    let etag = s3.copy_part(&upload, 1, "data/exported").unwrap();
    s3.complete_upload(&upload, &[etag], Condition::Always).unwrap();
    for (key, placement) in [("data/exported", "default 2+2"), ("data/patients/imported", "lab 1+2")] {
        assert_eq!(cluster.placement_of(key), placement);
        cluster.assert_intact(key, bytes.len());
    }
    assert_eq!(s3.header("data/exported", "etag").unwrap(), s3.header("data/patients/large", "etag").unwrap());
}

#[test]
fn full_or_incomplete_pool_spills_unless_the_rule_forbids_it() {
    const TOO_LARGE: usize = 40 << 20;
    let mut cluster = PoolCluster::start_with(&[("default", 4), ("fast", 3)], |daemons| {
        (1..=3).for_each(|number| daemons.set_node_limit(&format!("fast-{number}"), "24MiB"));
    });
    let unknown = cluster.set_rule("projects/", "fats", false).unwrap_err().to_string();
    assert!(unknown.contains("pool fats does not exist; choose one of default, fast"), "{unknown}");
    cluster.set_rule("projects/", "fast", false).unwrap();
    cluster.set_rule("patients/", "fast", true).unwrap();

    let refused = cluster.put("patients/large", TOO_LARGE).expect_failure();
    assert!(refused.stderr.contains("rule for \"patients/\" allows only pool fast"), "{refused}");
    assert!(!refused.stderr.contains("delete files or add space"), "{refused}");
    assert_eq!(cluster.stored_chunks("default"), 0);
    cluster.put("projects/large", TOO_LARGE).expect_success();
    assert!(cluster.placement_of("projects/large").starts_with("default"));
    cluster.assert_intact("projects/large", TOO_LARGE);

    for name in ["fast-1", "fast-2"] {
        cluster.daemons.kill(name);
    }
    cluster.put("projects/small", LARGE).expect_success();
    assert_eq!(cluster.placement_of("projects/small"), "default 2+2");
}
