//! Goal: a restore recovers contents, attributes, layouts and key-value entries, and only its owner can read a backup.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use cairn_proto::VALUE_LIMIT_BYTES;
use cairn_proto::records::Attributes;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, wait, workload};
use serde_json::Value;

use super::fixture::{Contents, Fixture, PRIVATE, assert_stderr_contains, key, large, paths_in};

#[test]
fn overwrite_replaces_wrong_bytes_of_the_same_size_and_attributes() {
    let fixture = Fixture::small();
    let names = ["wrong", "wrong-in-other-layout", "right-in-other-layout", "other-mode"];
    let files: Contents = names.into_iter().map(|name| (name.to_owned(), large(1))).collect();
    fixture.put_all(&files);
    fixture.backup("create", &[]).expect_success();
    fixture.put("wrong", &large(2));
    fixture.put_in_layout("wrong-in-other-layout", &large(2), "1+1");
    fixture.put_in_layout("right-in-other-layout", &large(1), "1+1");
    let entry = || fixture.runtime.block_on(fixture.client.entry(&key("other-mode"))).unwrap().unwrap();
    let public = Attributes { mode: 0o644, ..PRIVATE };
    fixture.runtime.block_on(fixture.client.set_attributes(&key("other-mode"), entry().blob, public)).unwrap();

    let refused: Value = fixture.backup("restore", &["--json"]).expect_code(4).json();
    let restored: Value = fixture.backup("restore", &["--overwrite", "--json"]).expect_success().json();
    fixture.assert_holds(&files);
    assert_eq!(entry().attributes, PRIVATE);
    assert_eq!([&refused["left"], &restored["files"], &restored["present"]], [3, 3, 1]);
}

#[test]
fn restored_key_gets_its_saved_parents_or_closed_ones() {
    let fixture = Fixture::small();
    for name in ["home/", "home/a/", "home/a/unmarked/file", "home/a/other"] {
        fixture.put(name, b"");
    }
    fixture.backup("create", &["--prefix", "home/a/"]).expect_success();
    fixture.remove_all();
    assert_stderr_contains(
        &fixture.backup("restore", &["--key", "home/a/absent"]).expect_code(3),
        "nothing in this backup",
    );
    assert_eq!(fixture.keys(), []);

    let entry = |name| fixture.runtime.block_on(fixture.client.entry(&key(name))).unwrap().unwrap();
    let restored = fixture.backup("restore", &["--key", "home/a/unmarked/file"]).expect_success();
    assert_eq!(fixture.keys(), ["home/", "home/a/", "home/a/unmarked/file"].map(key));
    assert_eq!(
        [entry("home/").attributes, entry("home/a/").attributes],
        [Attributes { mode: 0o700, ..PRIVATE }, PRIVATE]
    );
    assert_stderr_contains(&restored, "mode 700");

    let public = Attributes { mode: 0o755, ..PRIVATE };
    fixture.runtime.block_on(fixture.client.set_attributes(&key("home/a/"), entry("home/a/").blob, public)).unwrap();
    fixture.backup("restore", &["--key", "home/a/other", "--overwrite"]).expect_success();
    assert_eq!(entry("home/a/").attributes, public);
}

#[test]
fn restore_displaces_no_file_or_directory_of_the_same_name() {
    let fixture = Fixture::small();
    for name in ["both", "both/file", "was-directory/", "was-directory/file", "was-file"] {
        fixture.put(name, b"");
    }
    fixture.backup("create", &[]).expect_success();
    fixture.remove_all();
    for name in ["both", "was-directory", "was-file/newer"] {
        fixture.put(name, b"");
    }
    assert_stderr_contains(&fixture.backup("restore", &["--key", "was-directory/file"]).expect_code(4), "rename that");
    let restored = fixture.backup("restore", &["--json"]).expect_code(4);
    assert_stderr_contains(&restored, "rename that");
    assert_eq!(restored.json::<Value>()["left"], 3);
    assert_eq!(fixture.keys(), ["both", "both/file", "was-directory", "was-file/newer"].map(key));
}

#[test]
fn files_under_another_name_stay_protected_and_change_no_present_directory() {
    let fixture = Fixture::small();
    let entry = |name: &str| fixture.runtime.block_on(fixture.client.entry(&key(name))).unwrap().unwrap();
    for (name, mode) in [("home/", 0o700), ("home/sub/", 0o755), ("home/sub/file", 0o644), ("open/", 0o777)] {
        fixture.put(name, b"");
        let attributes = Attributes { mode, ..PRIVATE };
        fixture.runtime.block_on(fixture.client.set_attributes(&key(name), entry(name).blob, attributes)).unwrap();
    }
    fixture.backup("create", &[]).expect_success();
    for (from, to, file, modes) in [
        ("home/sub/", "home/beside/", "home/beside/file", [0o755, 0o644]),
        ("home/sub/", "outside/", "outside/file", [0o700, 0o600]),
        ("home/", "copy/", "copy/sub/file", [0o700, 0o644]),
        ("home/", "open/", "open/sub/file", [0o777, 0o600]),
    ] {
        for _ in 0..2 {
            fixture.backup("restore", &["--prefix", from, "--to", to]).expect_success();
            assert_eq!([to, file].map(|name| entry(name).attributes.mode), modes, "{to}");
        }
    }
    assert_stderr_contains(
        &fixture.backup("restore", &["--key", "home/sub/file", "--to", "open"]).expect_code(4),
        "rename that",
    );
    for to in ["../up/", ".s3/"] {
        assert_stderr_contains(
            &fixture.backup("restore", &["--prefix", "home/", "--to", to]).expect_code(2),
            "choose another name",
        );
    }
}

#[test]
fn files_stay_protected_in_a_directory_that_was_opened_since_the_backup() {
    let fixture = Fixture::small();
    let entry = |name: &str| fixture.runtime.block_on(fixture.client.entry(&key(name))).unwrap().unwrap();
    let chmod = |name: &str, mode| {
        let attributes = Attributes { mode, ..PRIVATE };
        fixture.runtime.block_on(fixture.client.set_attributes(&key(name), entry(name).blob, attributes)).unwrap();
    };
    for (name, mode) in [("a/", 0o755), ("a/home/", 0o700), ("a/home/kept", 0o644), ("a/home/lost", 0o644)] {
        fixture.put(name, b"");
        chmod(name, mode);
    }
    fixture.backup("create", &[]).expect_success();
    chmod("a/home/", 0o750);
    for (arguments, code, mode) in
        [(&["--key", "a/home/lost"][..], 0, 0o600), (&["--prefix", "a/"], 4, 0o600), (&["--overwrite"], 0, 0o644)]
    {
        fixture.runtime.block_on(fixture.client.blobs().delete("a/home/lost")).unwrap();
        for _ in 0..2 {
            let restored = fixture.backup("restore", arguments).expect_code(code);
            assert!(!restored.stderr.contains("home/lost"), "{restored}");
            assert_eq!(["a/home/lost", "a/home/kept"].map(|name| entry(name).attributes.mode), [mode, 0o644]);
        }
    }
}

#[test]
fn default_protection_blocks_no_repair_and_deletes_no_snapshot() {
    let fixture = Fixture::small();
    let run = |line: &str| fixture.cluster.run(&line.split(' ').collect::<Vec<_>>()).expect_success().text();
    fixture.put("file", b"saved");
    run("settings set --overwrite worm");
    run("snapshot schedule daily --every 1d --keep 1");
    wait::until_true("the schedule has a snapshot", COMMAND_DEADLINE, || run("snapshot list").contains("daily-"));
    fixture.backup("create", &[]).expect_success();
    run("snapshot unschedule daily");
    run("settings set --overwrite replace --yes");
    run("rm file");
    fixture.put("file", b"changed");

    assert_stderr_contains(&fixture.backup("restore", &[]).expect_code(4), "worm returns once no key is left");
    let restored = fixture.backup("restore", &["--overwrite"]).expect_success();
    assert_stderr_contains(&restored, "overwrite is now worm");
    assert_stderr_contains(&restored, "only --settings restores the snapshot schedule daily");
    assert!(fixture.get("file") == b"saved" && !run("snapshot schedules").contains("daily"));
}

#[test]
fn default_restore_without_versions_omits_a_schedule_that_locks() {
    let fixture = Fixture::small();
    let run = |line: &str| fixture.cluster.run(&line.split(' ').collect::<Vec<_>>()).expect_success().text();
    run("snapshot schedule daily --every 1d --keep 2 --lock 1d --yes");
    fixture.backup("create", &[]).expect_success();

    let trial = fixture.another(ClusterOptions::small());
    let restored = trial.backup("restore", &["--no-versions"]).expect_success();
    assert_stderr_contains(&restored, "only --settings restores the snapshot schedule daily");
    assert!(!trial.cluster.run(&["snapshot", "schedules"]).expect_success().text().contains("daily"));
}

#[test]
fn only_the_owner_can_read_a_backup() {
    let fixture = Fixture::small();
    fixture.put("secret", b"secret");
    fixture.backup("create", &[]).expect_success();
    for path in
        [paths_in(&fixture.directory), fixture.lists(), fixture.objects("packs"), vec![fixture.directory.clone()]]
            .concat()
    {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }

    // A run by root must not lock out the user whose schedule has begun the directory.
    if nix::unistd::geteuid().is_root() {
        chown(fixture.directory.join("store"), Some(7), Some(7)).unwrap();
        fixture.backup("create", &["--key", "secret"]).expect_success();
        let newest = fixture.lists().pop().unwrap();
        assert!(newest.ancestors().take(4).all(|path| path.metadata().unwrap().uid() == 7));
    }
}

#[test]
#[ignore = "extends backup_restores_to_another_cluster"]
fn layouts_values_and_odd_keys_are_restored_to_a_write_once_cluster() {
    let source = Fixture::start(ClusterOptions::small().nodes(4));
    let odd = ["../up", "-dash", "line\nbreak", "quote\"\\", "*", "ü/{a,b}[1]", " ", &"k".repeat(1024)];
    for name in odd {
        source.put(name, name.as_bytes());
    }
    source.put_in_layout("copies", &large(1), "1+2");
    source.put_in_layout("wide", &large(2), "3+1");
    let values = [("copies", vec![0, 255]), ("empty", vec![]), ("big", workload::random_bytes(3, VALUE_LIMIT_BYTES))];
    for (name, value) in &values {
        source.runtime.block_on(source.client.put_value(&key(name), value.clone().into())).unwrap();
    }
    source.backup("create", &[]).expect_success();

    let target = source.another(ClusterOptions::small().write_once());
    let restored: Value = target.backup("restore", &["--json"]).expect_success().json();
    target.assert_holds(&source.contents());
    assert_eq!([target.layout("copies"), target.layout("wide")], ["1+2", "2+1"]);
    assert_eq!([&restored["changed_layouts"], &restored["values"]], [1, 3]);
    let value = |name| target.runtime.block_on(target.client.get_value(&key(name))).unwrap().unwrap();
    assert!(values.iter().all(|(name, saved)| value(name) == *saved));

    target.remove("copies");
    target.runtime.block_on(target.client.put_value(&key("copies"), "newer".into())).unwrap();
    assert_stderr_contains(
        &target.backup("restore", &["--key", "copies", "--default-layout"]).expect_code(4),
        "--overwrite",
    );
    assert_eq!((target.layout("copies"), value("copies")), ("2+1".into(), "newer".into()));
    target.remove("wide");
    target.put("wide", &large(4));
    assert_stderr_contains(&target.backup("restore", &["--overwrite"]).expect_code(4), "write-once");
    assert!(target.get("wide") == large(4) && value("copies") == values[0].1);

    for (option, text) in [("--key", "*"), ("--prefix", "ü/{a,b}["), ("--prefix", "line"), ("--prefix", "quote\"\\")] {
        source
            .backup("create", &[option, &format!("{text}{}", if option == "--prefix" { "*" } else { "" })])
            .expect_success();
        let expected: Vec<&str> = odd.into_iter().filter(|name| name.starts_with(text)).collect();
        assert_eq!(source.saved_contents().keys().collect::<Vec<_>>(), expected);
    }
}
